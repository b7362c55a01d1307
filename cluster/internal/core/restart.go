package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A restart is the state of a full-cluster restart. A node that starts from disk either joins a
// running cluster or restarts it. Only on a restart does it trust its journaled metadata: recorded
// holders count as missing, and the replica versions that they announced identify outdated copies.
// Recovery then proceeds as after a network partition.

type restart struct {
	hasFiles  bool                 // this incarnation began by restarting the cluster
	isActive  bool                 // restarting the cluster, and holding nothing yet
	announced map[int]version      // by partition, until the first view
	holders   []quorum.Incarnation // from the journal, unless a voter set was saved

	hasOlderFiles bool // last written by a release without voter sets
}

// Load replays a message that an earlier incarnation saved at then, usually a negative Instant.
// Load messages in order, snapshot first, before the first View. An error wraps ErrMessage, and
// nothing is loaded.
func (n *Core) Load(now, then bucket.Instant, msg *Message) error {
	if msg.Kind != Merge && msg.Kind != Release && msg.Kind != Heartbeat || !n.isValid(msg) || n.Saved == nil {
		return fmt.Errorf("%w: it is not saved state of %d partitions", ErrMessage, len(n.parts))
	}
	// On disk, a Heartbeat lists the holders, a Merge has buckets, and a Release has announced
	// versions.
	if msg.Kind == Heartbeat {
		n.recorder.holders, n.recorder.clusterID = slices.Clone(msg.MissingVoters), msg.Fleet
		n.restart.hasOlderFiles = !msg.SavesVoters
	} else if n.Voters == nil && n.recorder.clusterID == 0 && len(n.recorder.holders) == 0 {
		n.restart.hasOlderFiles = true
	}
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		if msg.Kind == Merge {
			n.saved.loadParcel(now, then, versionAt(Term(msg.Boot), msg.Round), pl)
			continue
		}
		q := &n.parts[pl.Partition] // even in a running cluster, nobody else may know this version
		q.floor.edit().raiseWatermark(pl.version())
		if pl.Watermark {
			continue
		}
		if n.restart.announced == nil {
			n.restart.announced = map[int]version{}
		}
		if p, v := int(pl.Partition), pl.version(); v.Compare(n.restart.announced[p]) > 0 {
			n.restart.announced[p] = v
		}
	}
	return nil
}

// LoadDamage records a journal gap after the messages loaded so far. With a torn tail (isEnd),
// copies still count as having every confirmed change. Otherwise only another member's copy can
// complete them.
func (n *Core) LoadDamage(isEnd bool) {
	if isEnd { // any disk may lack its last writes: see mayBeBehind
		return
	}
	n.saved.markDamaged()
}

// beginRestart applies the journaled metadata before the first view, unless the cluster is running.
func (n *Core) beginRestart(now bucket.Instant) {
	announced := n.restart.announced
	n.saved.lastRecords, n.saved.arriving = nil, nil
	n.agreement.Start(now, n.Voters, n.restart.hasOlderFiles || n.SaveVoters == nil && n.recorder.clusterID > 0)
	if n.allHeld { // every partition has had a holder, so the cluster is running
		n.roster.Join(now)
	}
	if n.allHeld || !n.roster.Set().IsOpen() || len(n.recorder.holders) > 0 { // only a bootstrapping node serves before any response
		n.stopped = true
		n.fence.set(0) // no serving until a quorum responds
	}
	n.restart.announced = nil
	if n.allHeld || n.Journal == nil {
		return
	}
	if n.roster.Set().IsOpen() { // no agreed voter set was saved
		for _, r := range n.recorder.holders {
			// Gateways may report the saved incarnation's exit, so wait for the next one.
			n.restart.holders = append(n.restart.holders, quorum.Incarnation{ID: r.ID, Boot: r.Boot + 1})
		}
		n.roster.MarkMissing(now, n.restart.holders, true)
	}
	for p := range n.parts {
		if announced[p] != (version{}) {
			n.parts[p].floor.edit().announce(announced[p], nil)
		}
		n.recordTerm(p, announced[p].Term)
		if n.parts[p].saved().get().isJournaled {
			n.recordTerm(p, n.parts[p].saved().get().Term())
		}
	}
	n.restart.isActive, n.clusterID = n.bootstrapped || n.voters.Seen() < n.Size(), n.recorder.clusterID
	n.restart.hasFiles = n.restart.isActive
}

// cancelRestart defers to a running cluster's knowledge of missing members.
func (n *Core) cancelRestart() {
	if !n.restart.isActive {
		return
	}
	n.restart.isActive, n.clusterID = false, 0
	n.roster.UnmarkMissing(n.restart.holders)
}

// Awaited returns the journaled holders that a cluster restart is waiting for.
func (n *Core) Awaited() []ring.Member {
	if !n.restart.isActive || n.voters.IsInView() && !n.lacksRestartQuorum() {
		return nil
	}
	return idsOf(n.voters.Absent(0))
}

// lacksRestartQuorum reports whether some journaled holders are missing and at most half are back
// with their files. Other members do not count, because nodes that departed earlier have outdated
// copies.
func (n *Core) lacksRestartQuorum() bool {
	if !n.restart.isActive {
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

// awaitsStragglers reports whether a restart should wait for missing holders, which may have the only copies.
func (n *Core) awaitsStragglers(now bucket.Instant) bool {
	// With a quorum, wait only until the view has been stable for Config.BootstrapWait.
	return n.lacksRestartQuorum() || n.Journal != nil && !n.allHeld && n.voters.Seen() < n.Size() && now.Sub(n.viewAt) < n.BootstrapWait
}

// A cluster's ID is its first term, whose upper bits (Term.era) encode its bootstrap time. When
// clusters merge, the earlier ID wins and their spend is summed.

// unknownClusterID marks a cluster bootstrapped without saved state, or from stored data without an ID.
const unknownClusterID Term = 1

func (n *Core) learnClusterID(id Term) {
	if id > 0 && id <= maxTerm && (n.clusterID == 0 || id < n.clusterID) {
		n.clusterID = id
	}
}

// Founded returns the bootstrap time, which identifies the cluster, or zero if unknown.
func (n *Core) Founded() time.Time {
	if n.clusterID.era() == 0 {
		return time.Time{}
	}
	return time.Unix(int64(n.clusterID.era())+eraZero, 0).UTC()
}
