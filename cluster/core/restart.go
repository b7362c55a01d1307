package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A node that starts from its files either joins a fleet that runs, or restarts the fleet. Only in the second case does it trust
// what its files say of the others: the holders that they name count as missing, and the announced versions tell old copies from
// current ones. From there on the usual rules apply, as if all holders had been behind a cut.

// A restart has what Load has read of the fleet.
type restart struct {
	hasFiles bool            // isOn was true
	isOn     bool            // this node restarts the fleet, and holds nothing yet
	named    map[int]version // by partition, until the first view
	holders  []quorum.Run    // those that the journal names, unless the node has saved an agreed voter set

	hasOlderFiles bool // a release without voter sets has written the last records
}

// A savedCopy describes the saved buckets of a partition.
type savedCopy struct {
	isJournaled  bool   // a journal has kept it current; false for an older snapshot
	isDamaged    bool   // that journal lacks records before its end
	isSuperseded bool   // a copy that is merged here has all of it
	seq, whole   uint64 // as replicaSeq and replicaWhole; whole is lastWhole for a holder's own buckets
}

// savedReplica describes the saved buckets of q as a replica.
func (q *partition) savedReplica() replica {
	r := replica{last: version{q.savedTerm, q.saved.seq}, whole: q.saved.whole}
	if r.whole == lastWhole { // a holder's own buckets are at least as new as each version that it has announced
		r.last.round, r.savedSeq = lastWhole, q.saved.seq
	}
	return r
}

// Load loads a message that this node saved or recorded in an earlier run. The argument then is the Instant at which it did so. It
// is usually before the start of this run, and so negative. The messages must be loaded in their order, those of the snapshot
// first, and before the first View. If there is an error, it wraps ErrMessage, and nothing is loaded.
func (n *Core) Load(now, then bucket.Instant, msg *Message) error {
	if msg.Kind != Merge && msg.Kind != Release && msg.Kind != Beat || !n.isValid(msg) || n.Saved == nil {
		return fmt.Errorf("%w: it is not saved state of %d partitions", ErrMessage, len(n.parts))
	}
	if msg.Kind == Beat {
		n.recorder.holders, n.recorder.fleet = slices.Clone(msg.Missed), msg.Fleet
		n.restart.hasOlderFiles = !msg.SavesVoters
	} else if n.Voters == nil && n.recorder.fleet == 0 && len(n.recorder.holders) == 0 {
		n.restart.hasOlderFiles = true
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if msg.Kind == Merge {
			n.saved.loadParcel(now, then, version{Term(msg.Boot), msg.Round}, pl)
			continue
		}
		q := &n.parts[pl.Partition] // also in a running fleet, this node may be the only one left that has heard of the version
		q.watermark = q.watermark.later(version{pl.Term, pl.Round})
		if pl.Watermark {
			continue
		}
		if n.restart.named == nil {
			n.restart.named = map[int]version{}
		}
		if p, v := int(pl.Partition), (version{pl.Term, pl.Round}); v.compare(n.restart.named[p]) > 0 {
			n.restart.named[p] = v
		}
	}
	return nil
}

// LoadDamage records that the journal lacks messages after those that were loaded so far. If only the end of a file is torn, the
// copies count as whole. Otherwise only a copy at another member can make them whole.
func (n *Core) LoadDamage(isEnd bool) {
	if isEnd { // any disk may lack its last writes: see origin
		return
	}
	for p := range n.parts {
		n.parts[p].saved.whole, n.parts[p].saved.isDamaged = 0, true
	}
}

// beginRestart applies what the files say of the fleet, unless the fleet runs. It runs before the first view.
func (n *Core) beginRestart(now bucket.Instant) {
	named := n.restart.named
	n.saved.loading = nil
	n.agreement.Start(now, n.Voters, n.restart.hasOlderFiles || n.SaveVoters == nil && n.recorder.fleet > 0)
	if n.allHeld {
		n.roster.Join(now)
	}
	if n.allHeld || !n.roster.Set().IsOpen() || len(n.recorder.holders) > 0 { // only a founder decides before any answer
		n.stopped = true
		n.fence.set(0)
	}
	n.restart.named = nil
	if n.allHeld || n.Journal == nil {
		return
	}
	if n.roster.Set().IsOpen() {
		for _, r := range n.recorder.holders {
			// The saved run has certainly ended, and gateways may report that. The missing one is the run that follows it.
			n.restart.holders = append(n.restart.holders, quorum.Run{ID: r.ID, Boot: r.Boot + 1})
		}
		n.roster.Miss(now, n.restart.holders, true)
	}
	for p := range n.parts {
		n.parts[p].recordNamed(named[p], nil)
		n.recordTerm(p, named[p].term)
		if n.parts[p].saved.isJournaled {
			n.recordTerm(p, n.parts[p].savedTerm)
		}
	}
	n.restart.isOn, n.fleet = n.founded || n.voters.Seen() < n.Size(), n.recorder.fleet
	n.restart.hasFiles = n.restart.isOn
}

// cancelRestart is called when this node learns that the fleet runs. Its members know better who is missing.
func (n *Core) cancelRestart() {
	if !n.restart.isOn {
		return
	}
	n.restart.isOn, n.fleet = false, 0
	n.roster.Unmiss(n.restart.holders)
}

// Awaited returns the holders that this node's files name and that it has not met, while it waits for them to restart the fleet.
func (n *Core) Awaited() []ring.Member {
	if !n.restart.isOn || n.voters.IsInView() && !n.lacksNamed() {
		return nil
	}
	return idsOf(n.voters.Absent(0))
}

// lacksNamed reports whether this node restarts the fleet, and at most half of the holders that its own files name are there with
// their files, while some are missing. Other members do not make up for them: a node that had left or died earlier has old copies, and the missing ones went on without it.
func (n *Core) lacksNamed() bool {
	if !n.restart.isOn {
		return false
	}
	present, empty, missing := 1, 0, 0
	for _, r := range n.restart.holders {
		switch m := n.members[r.ID]; {
		case m != nil && m.hasFiles:
			present++
		case m != nil:
			empty++
		case n.voters.Votes(r.ID):
			missing++
		}
	}
	return missing > 0 && present <= missing+empty
}

// awaitsLatecomers reports whether the fleet restarts, and the missing holders may be only a moment behind. They may have the only
// copies of some partitions.
func (n *Core) awaitsLatecomers(now bucket.Instant) bool {
	return n.lacksNamed() || n.Journal != nil && !n.allHeld && n.voters.Seen() < n.Size() && now.Sub(n.viewAt) < n.Found
}

// hasBetterSaved reports whether the saved buckets of q make it needless to fetch the given replica. Merging an heir's copy into
// its holder's would undo the last settlements.
func (q *partition) hasBetterSaved(best replica) bool {
	switch {
	case q.savedTerm == 0 || !q.saved.isJournaled:
		return false
	case q.savedTerm != best.last.term:
		return q.savedTerm > best.last.term
	}
	return q.saved.whole == lastWhole && q.saved.seq >= best.last.round
}

// adoptSaved merges the saved buckets of the orphan p like a replica, if they are as new as the copies that are here. The argument
// is the term of those, or 0. It returns the term of the newest buckets afterwards.
func (n *Core) adoptSaved(now bucket.Instant, p int, had Term) Term {
	q := &n.parts[p]
	own := q.savedReplica()
	if q.savedTerm == 0 || !q.saved.isJournaled || own.isOld(q.namedVersion) || had > 0 && had != q.savedTerm {
		return had
	}
	isBehindHeir := own.whole == lastWhole && q.completeTerm >= q.savedTerm // otherwise the heir's copy would not have been fetched
	// A damaged copy may lack a settlement, which its larger debt would undo.
	isSuperseded := q.saved.isSuperseded || q.saved.isDamaged && q.completeTerm >= q.savedTerm && q.origin.newest.compare(own.last) >= 0
	if !isBehindHeir && !isSuperseded && !q.hasAllOf(q.savedTerm) {
		n.backlog.importCopy(now, p, n.Saved, n.Store)
	}
	if own.isWhole(q.namedVersion) {
		q.completeTerm = max(q.completeTerm, q.savedTerm)
	}
	q.ownTerm, q.isFromDisk = max(q.ownTerm, q.savedTerm), true
	had = q.savedTerm
	n.recordTerm(p, had)
	n.saved.drop(p)
	return had
}

// The identity of a fleet is the first term of the era in which it was founded. If two identities meet, the earlier one stays.
// The spending of two fleets is added because each has begun its own branches.

// unknownFleet is the identity of a fleet that was founded by an older release, or without saved state.
const unknownFleet Term = 1

// learnFleet records an identity. 0 means that the sender knows none.
func (n *Core) learnFleet(fleet Term) {
	if fleet > 0 && fleet <= maxTerm && (n.fleet == 0 || fleet < n.fleet) {
		n.fleet = fleet
	}
}

// Founded returns when the fleet was founded, which is its identity. The result is zero if that is not known.
func (n *Core) Founded() time.Time {
	if n.fleet.era() == 0 {
		return time.Time{}
	}
	return time.Unix(int64(n.fleet.era())+eraZero, 0).UTC()
}
