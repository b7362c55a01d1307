package quorum

import (
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/varint"
	"github.com/noriahq/noria/ring"
)

const (
	digestBytes    = 8
	maxUnreachable = 16

	// maxReportedFence keeps a faulty member from blocking failover for long.
	maxReportedFence = time.Minute
)

// A status accompanies every heartbeat and response. It is encoded as digest, sequence number and
// body, with varints and length prefixes. Readers ignore trailing bytes, so fields can be added.
type status struct {
	digest    string // of the sender's set
	seq       uint64 // per incarnation
	diskSince uint64 // the first incarnation to use the disk

	durable    bool
	isSaved    bool // set and vote are durable
	hasQuorum  bool
	applies    bool // requests admission
	resigns    bool // requests removal
	isStopping bool // waits only for removal
	diskFailed bool
	isDone     bool // uses no extended fence any more, because it is about to exit
	hasCopies  bool // has buckets that their holders may lack
	isEmpty    bool // stopping, and has handed off all partitions
	isLeaving  bool // shutting down, perhaps not yet draining

	set             *Set // nil if the receiver probably has it
	unreachable     []ring.Member
	left, forgotten []Incarnation // absent voters

	ballot   ballot // zero unless proposing
	proposal *Set   // nil in the prepare phase
	vote

	fence     fenceStatus
	silentFor time.Duration // since holders went missing that are returning their copies (silence.go), or 0
	acks      []ackReport
}

// flags returns the bit fields, lowest first.
func (s *status) flags() [11]*bool {
	return [...]*bool{
		&s.durable, &s.isSaved, &s.hasQuorum, &s.applies, &s.resigns, &s.isStopping, &s.diskFailed, &s.isLeaving,
		&s.hasCopies, &s.isDone, &s.isEmpty,
	}
}

func (s *status) appendBody(b []byte) []byte {
	var bits uint64
	for i, flag := range s.flags() {
		bits |= bit(*flag) << i
	}
	b = appendSet(appendUints(b, bits, s.diskSince), s.set)
	b = appendList(b, s.unreachable, appendID)
	b = appendList(appendList(b, s.left, appendIncarnation), s.forgotten, appendIncarnation)
	b = appendVote(appendSet(appendBallot(b, s.ballot), s.proposal), s.vote)
	hasAcks := len(s.acks) > 0
	if f := s.fence; f != (fenceStatus{}) || s.silentFor > 0 || hasAcks {
		b = appendUints(b, uint64(f.requested), f.request, f.acked, uint64(f.longest), uint64(f.extended))
	}
	if s.silentFor > 0 || hasAcks {
		b = appendUints(b, uint64(s.silentFor))
	}
	if hasAcks {
		b = appendList(b, s.acks, appendAckReport)
	}
	return b
}

func (r *reader) status() (s status) {
	bits := r.Uint()
	for i, flag := range s.flags() {
		*flag = bits>>i&1 == 1
	}
	s.diskSince, s.set, s.unreachable = r.Uint(), r.set(), readList(r, r.id)
	s.left, s.forgotten = readList(r, r.incarnation), readList(r, r.incarnation)
	s.ballot, s.proposal, s.vote = r.ballot(), r.set(), r.vote()
	if r.Rest != "" {
		s.fence = fenceStatus{r.fence(), r.Uint(), r.Uint(), r.fence(), memberFilter(r.Uint())}
	}
	if r.Rest != "" {
		s.silentFor = time.Duration(min(r.Uint(), uint64(store.RecoveryWait)))
	}
	if r.Rest != "" {
		s.acks = readList(r, r.ackReport)
	}
	return s
}

// A record is what a node saves. Readers ignore trailing bytes here too.
type record struct {
	diskSince uint64
	set       *Set
	vote      vote

	longestFence time.Duration // the longest extension of another member's fence, or 0
}

func (r record) encode() []byte {
	b := appendVote(appendSet(appendUints(nil, r.diskSince), r.set), r.vote)
	if r.longestFence > 0 {
		b = appendUints(b, uint64(r.longestFence))
	}
	return b
}

func readRecord(b []byte) (record, error) {
	r := newReader(string(b))
	saved := record{diskSince: r.Uint(), set: r.set(), vote: r.vote()}
	if r.Rest != "" {
		saved.longestFence = r.fence()
	}
	if r.Failed || saved.set == nil {
		return record{}, errors.New("not a record of voters")
	}
	return saved, nil
}

func bit(is bool) uint64 {
	if is {
		return 1
	}
	return 0
}

func appendUints(b []byte, all ...uint64) []byte {
	for _, v := range all {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func appendList[T any](b []byte, list []T, appendOne func([]byte, T) []byte) []byte {
	list = list[:min(len(list), maxVoters)]
	b = appendUints(b, uint64(len(list)))
	for _, v := range list {
		b = appendOne(b, v)
	}
	return b
}

func appendID(b []byte, id ring.Member) []byte { return append(appendUints(b, uint64(len(id))), id...) }

func appendIncarnation(b []byte, r Incarnation) []byte { return appendUints(appendID(b, r.ID), r.Boot) }

func appendAckReport(b []byte, r ackReport) []byte {
	return appendUints(appendID(b, r.id), uint64(r.age), uint64(r.earlierAge), bit(r.isAwaited))
}

func appendVoter(b []byte, v Voter) []byte {
	return appendUints(appendID(b, v.ID), v.Boot, bit(v.Durable))
}

func appendSet(b []byte, s *Set) []byte {
	b = appendUints(b, bit(s != nil))
	if s == nil {
		return b
	}
	b = appendUints(b, s.Origin, s.Forced, s.Number, uint64(s.Target), bit(s.Grown))
	return appendList(appendVoter(b, s.Down), s.Voters, appendVoter)
}

func appendBallot(b []byte, v ballot) []byte {
	b = appendUints(b, v.round)
	if v.round == 0 {
		return b
	}
	return appendUints(appendID(b, v.id), v.boot)
}

func appendVote(b []byte, v vote) []byte {
	return appendSet(appendBallot(appendBallot(b, v.promised), v.accepted), v.value)
}

type reader struct{ varint.Reader[string] }

func newReader(encoded string) reader { return reader{varint.Reader[string]{Rest: encoded}} }

func (r *reader) fence() time.Duration { return time.Duration(min(r.Uint(), uint64(maxReportedFence))) }

func readList[T any](r *reader, readOne func() T) (list []T) {
	for range r.UpTo(uint64(min(maxVoters, len(r.Rest)))) {
		list = append(list, readOne())
	}
	return list
}

func (r *reader) id() ring.Member {
	return ring.Member(strings.Clone(r.Next(r.UpTo(ring.MaxMember))))
}

func (r *reader) incarnation() Incarnation { return Incarnation{ID: r.id(), Boot: r.Uint()} }

func (r *reader) ackReport() ackReport { return ackReport{r.id(), r.fence(), r.fence(), r.Uint() == 1} }

func (r *reader) voter() Voter { return Voter{r.id(), r.Uint(), r.Uint() == 1} }

func (r *reader) set() *Set {
	if r.Uint() == 0 {
		return nil
	}
	s := &Set{Origin: r.Uint(), Forced: r.Uint(), Number: r.Uint(), Target: int(r.UpTo(maxVoters)), Grown: r.Uint() == 1, Down: r.voter()}
	s.Voters = readList(r, r.voter)
	var last ring.Member
	for _, v := range s.Voters {
		if v.ID <= last {
			r.Fail()
		}
		last = v.ID
	}
	return s
}

func (r *reader) ballot() ballot {
	if round := r.Uint(); round > 0 {
		return ballot{round, r.id(), r.Uint()}
	}
	return ballot{}
}

func (r *reader) vote() vote { return vote{r.ballot(), r.ballot(), r.set()} }
