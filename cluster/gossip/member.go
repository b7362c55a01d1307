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
	// ID is the node's name, stable across restarts.
	ID ring.Member

	// Boot identifies an incarnation (process lifetime) of the node, and increases with each
	// restart.
	Boot uint64

	// Peer is the host:port for forwarded checks.
	Peer string

	// Clients is the client-facing host:port, or "".
	Clients string

	// Gossip is the IP:port for gossip.
	Gossip string

	// Draining marks a node that is about to leave and takes no more partitions.
	Draining bool

	// Gateway marks a node that holds no partitions. It changes only once, when a candidate becomes a holder.
	Gateway bool

	// Domain is the failure domain, or "".
	Domain string

	// Zone is the availability zone, or "".
	Zone string

	// Finishing marks a draining node that still has requests in progress.
	Finishing bool

	ElectionState

	// AllHeld reports that every partition has had a holder.
	AllHeld bool

	// RingFingerprint is the node's ring.Fingerprint, or 0 if it announces none.
	RingFingerprint uint32

	// Policy is the hash of the node's current policy, or 0 for none.
	Policy uint64
}

// A View is one node's snapshot of the membership. Its lists are sorted by ID.
type View struct {
	// Members has the newest boot of each live member, including this node.
	Members []Member

	// Missing has the latest 1,000 members that disappeared within 24 hours without leaving or
	// draining. They are dead or unreachable.
	Missing []Missing

	// Conflicts are IDs that two live nodes seem to share.
	Conflicts []Conflict
}

// A Missing is a member that disappeared without leaving.
type Missing struct {
	Member
	Since time.Time // when this node declared it dead
}

// A Conflict is two nodes with one ID but different boots and gossip addresses. Either a node
// restarted elsewhere before its failure was detected, or a name is duplicated; probe Older.Peer to
// find out. Meanwhile all nodes, including Older, treat Newer as the member.
type Conflict struct {
	Newer, Older Member
}

const (
	missingTTL = 24 * time.Hour
	maxMissing = 1000
	maxIDLen   = 128 // bytes
)

func checkID(id ring.Member) error {
	s := string(id)
	if s == "" || len(s) > maxIDLen {
		return fmt.Errorf("id of %d bytes: expected 1 to %d", len(s), maxIDLen)
	}
	if !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return fmt.Errorf("id %q: expected printable characters", s)
	}
	return nil
}

// nameOf returns a memberlist name that is unique per incarnation. Otherwise memberlist would miss
// restarts faster than failure detection.
func nameOf(id ring.Member, boot uint64) string {
	return string(id) + "/" + strconv.FormatUint(boot, 10)
}

func parseName(name string) (id ring.Member, boot uint64, err error) {
	before, after, ok := strings.CutLast(name, "/")
	if !ok {
		return "", 0, fmt.Errorf("name %q: expected id/boot", name)
	}
	id = ring.Member(before)
	if err := checkID(id); err != nil {
		return "", 0, fmt.Errorf("name %q: %w", name, err)
	}
	boot, err = strconv.ParseUint(after, 10, 64)
	if err != nil || nameOf(id, boot) != name {
		return "", 0, fmt.Errorf("name %q: expected id/boot, where boot is a number", name)
	}
	return id, boot, nil
}

// newest returns each ID's newest member, and any conflicts. The input must be ordered like roster.alive.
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
