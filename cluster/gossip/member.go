package gossip

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/ring"
)

// A Member is what other nodes know of a node.
type Member struct {
	// ID is the node's name, the same in all its runs.
	ID ring.Member

	// Boot distinguishes the runs of a node. The newest run has the largest value.
	Boot uint64

	// Peer is the host:port at which other nodes reach it with checks.
	Peer string

	// Clients is the host:port at which it answers clients, or "" if it does not announce one.
	Clients string

	// Gossip is the IP:port at which other nodes reach it with gossip.
	Gossip string

	// Draining marks a node that is about to leave and takes no more partitions.
	Draining bool

	// Gateway marks a node that takes no partitions. It changes only at a candidate, once, when that becomes a holder.
	Gateway bool

	// Domain names the nodes that fail together with this one, or is "" if the node has none.
	Domain string

	// Zone is the availability zone, or "" if it is unknown.
	Zone string

	// Finishing marks a draining node that still has requests in progress.
	Finishing bool

	Standing

	// Protocol is the newest protocol that the node speaks.
	Protocol uint32

	// VoterSets marks a node that agrees on numbered voter sets, steps down, and relays asks, as all have since eb1c8a70.
	VoterSets bool

	// History marks a node that supports sliding windows, bans, blocks and the outcomes of settlements, as all have since eb1c8a70.
	History bool

	// AllHeld reports that each partition of the fleet has had a holder.
	AllHeld bool

	// Policy is a hash of the policy that the node uses, or 0 for none. It changes when the node reads another policy.
	Policy uint64
}

// A View is one node's knowledge of the cluster at one moment.
type View struct {
	// Members are the living members, including this node. They are sorted by ID. If several have one ID, only the one
	// with the newest boot is included.
	Members []Member

	// Missing are the members that disappeared in the last 24 hours without leaving: they are dead or cut off. They are
	// sorted by ID. A member that was draining when it disappeared counts as having left. At most the last 1,000 are
	// kept.
	Missing []Missing

	// Conflicts are IDs that two living nodes seem to have. They are sorted by ID.
	Conflicts []Conflict
}

// A Missing is a member that disappeared without leaving.
type Missing struct {
	Member
	Since time.Time // when this node declared it dead
}

// A Conflict is two nodes with one ID, different boots and different gossip addresses. There are two possible reasons. The node
// may have died and restarted at another address before its death was noticed. Or two nodes have the same name by mistake. To
// find out, ask Older.Peer whether it is alive. Until one of them is gone, all nodes use Newer as the member with that ID, and so
// does Older itself.
type Conflict struct {
	Newer, Older Member
}

const (
	seenFor  = 24 * time.Hour // how long a missing member is looked for
	seenMost = 1000           // largest number of missing members
	idMost   = 128            // longest ID, in bytes
)

func checkID(id ring.Member) error {
	s := string(id)
	if s == "" || len(s) > idMost {
		return fmt.Errorf("id of %d bytes: expected 1 to %d", len(s), idMost)
	}
	if !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return fmt.Errorf("id %q: expected printable characters", s)
	}
	return nil
}

// nameOf returns memberlist's name for a run of a node. Each run has another name. With the same name, memberlist would report
// nothing if a node came back before its death was noticed.
func nameOf(id ring.Member, boot uint64) string {
	return string(id) + "/" + strconv.FormatUint(boot, 10)
}

func parseName(name string) (id ring.Member, boot uint64, err error) {
	at := strings.LastIndexByte(name, '/')
	if at < 0 {
		return "", 0, fmt.Errorf("name %q: expected id/boot", name)
	}
	id = ring.Member(name[:at])
	if err := checkID(id); err != nil {
		return "", 0, fmt.Errorf("name %q: %w", name, err)
	}
	boot, err = strconv.ParseUint(name[at+1:], 10, 64)
	if err != nil || nameOf(id, boot) != name {
		return "", 0, fmt.Errorf("name %q: expected id/boot, where boot is a number", name)
	}
	return id, boot, nil
}

// newest returns the newest member of each ID, sorted by ID, and the IDs that are in use at several addresses. The members are
// in the order of roster.alive.
func newest(members []*Member) (set []Member, conflicts []Conflict) {
	set = make([]Member, 0, len(members))
	for _, m := range members {
		last := len(set) - 1
		if last < 0 || set[last].ID != m.ID {
			set = append(set, *m)
			continue
		}
		known := len(conflicts) > 0 && conflicts[len(conflicts)-1].Newer.ID == m.ID
		if set[last].Gossip != m.Gossip && !known {
			conflicts = append(conflicts, Conflict{Newer: set[last], Older: *m})
		}
	}
	return set, conflicts
}
