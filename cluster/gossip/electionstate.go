package gossip

import (
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/cluster/internal/varint"
	"github.com/noriahq/noria/ring"
)

// An ElectionState is a node's state in holder elections. It is zero for fixed roles.
type ElectionState struct {
	// Candidate marks a gateway that is promoted to holder when needed.
	Candidate bool

	// Stranded marks a candidate that sees no holder, though some may be alive across a network partition.
	Stranded bool

	// Retiring marks a departing holder that is finding, or handing off to, a successor.
	Retiring bool

	// Seat is the holder's name on the ring, or "" if that is its ID.
	Seat ring.Member

	// Successor is the Member.IncarnationID of the candidate nominated to take over Seat, or 0.
	Successor uint64

	// Needs is this holder's estimate of the required holder count, or 0 if the usual count fits all keys.
	Needs uint16
}

// MaxDomain is the largest length of a failure domain or a zone, in bytes.
const MaxDomain = 64

// IncarnationID returns a nonzero ID for this process lifetime of the member.
func (m Member) IncarnationID() uint64 { return xxhash.Sum64String(nameOf(m.ID, m.Boot)) | 1 }

// ElectionState returns this node's election state.
func (g *Gossip) ElectionState() ElectionState { return *g.standing.Load() }

// SetElectionState announces this node's election state without blocking. Clearing Candidate makes it a
// holder permanently.
func (g *Gossip) SetElectionState(s ElectionState) {
	if *g.standing.Swap(&s) != s {
		g.queueUpdate()
	}
}

const (
	standingCandidate = 1 << 0
	standingStranded  = 1 << 1
	standingSuccessor = 1 << 2
	standingRetiring  = 1 << 3
	standingFinishing = 1 << 4
	standingZone      = 1 << 5
	standingHistory   = 1 << 6 // always set: in a roll from d8c31b6a, that release rejects a node without it
)

// appendElectionState appends flags (1 byte), Needs (varint), Successor (8 bytes, if flagged), and the
// length-prefixed seat, domain and, if flagged, zone.
func appendElectionState(b []byte, m *meta) []byte {
	s, flags := m.standing, byte(standingHistory)
	if s.Candidate {
		flags |= standingCandidate
	}
	if s.Stranded {
		flags |= standingStranded
	}
	if s.Successor != 0 {
		flags |= standingSuccessor
	}
	if s.Retiring {
		flags |= standingRetiring
	}
	if m.finishing {
		flags |= standingFinishing
	}
	if m.zone != "" {
		flags |= standingZone
	}
	b = binary.AppendUvarint(append(b, flags), uint64(s.Needs))
	if s.Successor != 0 {
		b = binary.BigEndian.AppendUint64(b, s.Successor)
	}
	b = appendText(appendText(b, string(s.Seat)), m.domain)
	if m.zone != "" {
		b = appendText(b, m.zone)
	}
	return b
}

// readElectionState reverses appendElectionState.
func readElectionState(r *varint.Reader[string], m *meta) {
	flags := r.Fixed(1)
	m.finishing = flags&standingFinishing != 0
	m.standing = ElectionState{
		Candidate: flags&standingCandidate != 0, Stranded: flags&standingStranded != 0,
		Retiring: flags&standingRetiring != 0, Needs: uint16(r.UpTo(math.MaxUint16)),
	}
	if flags&standingSuccessor != 0 {
		m.standing.Successor = r.Fixed(8)
	}
	m.standing.Seat, m.domain = ring.Member(r.Next(r.UpTo(ring.MaxMember))), r.Prefixed()
	if flags&standingZone != 0 {
		m.zone = r.Prefixed()
	}
}
