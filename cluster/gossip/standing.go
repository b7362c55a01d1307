package gossip

import (
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/ring"
)

// A Standing is a node's part in the choice of holders. The zero value is that of a node with a fixed role. It changes during a
// run, by Gossip.SetStanding.
type Standing struct {
	// Candidate marks a gateway that becomes a holder when the fleet needs one.
	Candidate bool

	// Stranded marks a candidate that sees no holder, and knows of holders that may be alive behind a network cut.
	Stranded bool

	// Retiring marks a holder that is about to leave, and looks for a successor or hands its partitions over to one.
	Retiring bool

	// Seat is the holder's name on the ring, or "" if that is its ID.
	Seat ring.Member

	// Successor is the Member.RunID of the candidate that this holder asks to take its seat, or 0 for none.
	Successor uint64

	// Needs is how many holders the fleet's keys need, by this holder's estimate. It is 0 if the usual number has room for them.
	Needs uint16
}

// MaxDomain is the largest length of a failure domain or a zone, in bytes.
const MaxDomain = 64

// RunID returns a number other than 0 that identifies this run of the member.
func (m Member) RunID() uint64 { return xxhash.Sum64String(nameOf(m.ID, m.Boot)) | 1 }

// Standing returns this node's standing.
func (g *Gossip) Standing() Standing { return *g.standing.Load() }

// SetStanding announces this node's standing to all members. Like SetDraining it returns at once. A node that is no longer a
// candidate is a holder, and cannot become a candidate again.
func (g *Gossip) SetStanding(s Standing) {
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
	standingHistory   = 1 << 6 // the first byte of flags is full
)

// appendStanding appends a byte of flags, the needs as a varint, and eight bytes of the successor if its flag is set. Then follow
// the seat, the domain, and the zone if its flag is set, each after its length.
func appendStanding(b []byte, m *meta) []byte {
	s, flags := m.standing, byte(0)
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
	if m.history {
		flags |= standingHistory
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

// parseStanding reads the bytes of appendStanding into m, and ignores any that follow.
func parseStanding(b []byte, m *meta) error {
	if len(b) == 0 {
		return errShortMeta
	}
	flags := b[0]
	needs, k := binary.Uvarint(b[1:])
	if k <= 0 || needs > math.MaxUint16 {
		return errShortMeta
	}
	b = b[1+k:]
	s := Standing{
		Candidate: flags&standingCandidate != 0, Stranded: flags&standingStranded != 0, Retiring: flags&standingRetiring != 0, Needs: uint16(needs),
	}
	if flags&standingSuccessor != 0 {
		if len(b) < 8 {
			return errShortMeta
		}
		s.Successor, b = binary.BigEndian.Uint64(b), b[8:]
	}
	var seat string
	if !cutText(&b, &seat) || !cutText(&b, &m.domain) || len(seat) > ring.MaxMember || flags&standingZone != 0 && !cutText(&b, &m.zone) {
		return errShortMeta
	}
	s.Seat = ring.Member(seat)
	m.standing, m.finishing, m.history = s, flags&standingFinishing != 0, flags&standingHistory != 0
	return nil
}
