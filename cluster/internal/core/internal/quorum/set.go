package quorum

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/ring"
)

const (
	// maxVoters lets a status with three sets fit in a message. Further holders serve without voting.
	maxVoters = 400

	// minVoters is the smallest set that survives a loss.
	minVoters = 3
)

// A Voter is a member of a Set.
type Voter struct {
	ID      ring.Member
	Boot    uint64 // the last admitted incarnation
	Durable bool   // it saves its votes
}

// A Set is an immutable, agreed voter configuration. The zero value is open: no voters are agreed yet.
type Set struct {
	Origin uint64  // identifies the cluster's first set; 0 before that
	Forced uint64  // counts the changes that lacked a real quorum
	Number uint64  // counts all changes
	Voters []Voter // sorted by ID; empty if the set is open
	Target int     // the intended size; voters beyond it are replacements
	Grown  bool    // this set or an earlier one had minVoters
	Down   Voter   // the unhealthy holder that has given up its partitions, not necessarily a voter, or zero
}

// IsOpen reports whether all holders count: see rule 8 in doc.go.
func (s *Set) IsOpen() bool { return len(s.Voters) == 0 }

func (s *Set) search(id ring.Member) (int, bool) {
	return slices.BinarySearchFunc(s.Voters, id, func(v Voter, id ring.Member) int { return cmp.Compare(v.ID, id) })
}

func (s *Set) voter(id ring.Member) Voter {
	if i, ok := s.search(id); ok {
		return s.Voters[i]
	}
	return Voter{}
}

func (s *Set) successor() *Set {
	next := *s
	next.Number, next.Voters = s.Number+1, slices.Clone(s.Voters)
	return &next
}

// with returns a successor that adds or replaces v.
func (s *Set) with(v Voter) *Set {
	next := s.successor()
	if i, ok := s.search(v.ID); ok {
		next.Voters[i] = v
	} else {
		next.Voters = slices.Insert(next.Voters, i, v)
	}
	next.Grown = s.Grown || len(next.Voters) >= minVoters
	return next
}

func (s *Set) without(id ring.Member) *Set {
	next := s.successor()
	next.Voters = slices.DeleteFunc(next.Voters, func(v Voter) bool { return v.ID == id })
	next.Target = min(s.Target, len(next.Voters))
	return next
}

func (s *Set) hash() uint64 { return xxhash.Sum64(appendSet(nil, s)) }

// digest identifies s in messages.
func (s *Set) digest() string { return string(binary.BigEndian.AppendUint64(nil, s.hash())) }

// supersedes reports whether s replaces old. Between separately bootstrapped clusters, one with
// three voters and a quorum wins, so that a leftover disk cannot stop it. Next is one that ever had
// three, so that a node restarting with an empty disk waits for them.
func (s *Set) supersedes(hasQuorum bool, old *Set, oldHasQuorum bool) bool {
	if s.Origin != old.Origin {
		if works := s.Grown && hasQuorum; works != (old.Grown && oldHasQuorum) {
			return works
		}
		if s.Grown != old.Grown {
			return s.Grown
		}
	}
	return cmp.Or(cmp.Compare(s.Forced, old.Forced), cmp.Compare(s.Number, old.Number), cmp.Compare(s.hash(), old.hash())) > 0
}
