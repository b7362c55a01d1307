package fleetstate

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/internal/ratelog"
)

// The requests that belong to one call of an MCP server may arrive at different gateways. These share what they know in
// notes. A note is a reservation in the limiter, so it is replicated, expires, and can be read at any node. Its cost encodes
// a small number. The notes of one kind and caller share a key, whose limit bounds their number.

// A NoteKind is a kind of note.
type NoteKind struct {
	Name        string
	Lifetime    time.Duration
	IsSingleUse bool // the notes are for Notes.Use
}

// A NoteValue is the content of a note.
type NoteValue struct {
	Round    int64 // 0 to 15
	Upstream int64 // the tag of an upstream, less than UpstreamTags
}

// UpstreamTags is the number of tags that a note can distinguish.
const UpstreamTags = 1 << 15

const (
	noteBase = 1 << 19 // a note costs noteBase plus its value, which is less than noteBase
	noteRoom = 1 << 28 // the burst of each kind's limit: room for 256 to 512 notes

	noteWait = 2 * time.Second // timeout of one call

	// useMarks is the number of final costs from which a gateway draws one when it uses a note. The limiter answers every
	// settlement with the first cost, so a gateway can recognize that another one has used the note.
	useMarks = 1 << 11

	// noteRead is a renewal that is too short to change a reservation. A settlement with it only reads.
	noteRead = time.Nanosecond

	// anonymousKeys is the number of keys for each kind of note that all anonymous callers share. Their addresses cannot serve
	// as keys, because a client's address may change during a call.
	anonymousKeys = 32
)

// A Note identifies a note, which need not exist. It is comparable.
type Note struct {
	kind    NoteKind
	key, id string
}

// NewNote returns the note of the given kind about a subject. Other callers and other routes have other notes. c may be nil.
func NewNote(kind NoteKind, route string, c *policy.Caller, subject ...string) Note {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", route, subject))
	owner := strconv.Itoa(int(sum[len(sum)-1] % anonymousKeys))
	if c != nil && c.ID != "" {
		who := sha256.Sum256(fmt.Appendf(nil, "%t %s", c.Namesake, c.ID))
		owner = base64.RawURLEncoding.EncodeToString(who[:18])
	}
	return Note{kind, keyparts.MCPPrefix + kind.Name + "/" + owner, base64.RawURLEncoding.EncodeToString(sum[:18])}
}

// Numbered returns one of several notes about the subject of n.
func (n Note) Numbered(i int) Note { return Note{n.kind, n.key, n.id + strconv.Itoa(i)} }

// A NoteState is the result of reading a note.
type NoteState struct {
	IsKnown bool      // the note exists, or has ended recently; false if its holder does not answer in time
	IsOpen  bool      // the note exists, and is neither closed nor used
	Value   NoteValue // of an open note
}

// decodeNote returns the state of a note, given the answer to its renewal.
func decodeNote(s bucket.Settled) NoteState {
	v := s.Reserved - noteBase
	return NoteState{s.Known, s.Known && s.Charged == s.Reserved, NoteValue{Round: v / UpstreamTags, Upstream: v % UpstreamTags}}
}

// Notes reads and writes notes. Its methods are safe for concurrent use, and block for two seconds at most.
type Notes struct {
	limiter Limiter
	warn    *ratelog.Warner
}

// NewNotes returns the notes in the buckets of l.
func NewNotes(l Limiter, warn *ratelog.Warner) *Notes { return &Notes{l, warn} }

// Write writes n with the given value, and reports whether it did. It logs a failure.
func (s *Notes) Write(ctx context.Context, n Note, v NoteValue) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteWait)
	defer cancel()
	limit := bucket.Limit{Burst: noteRoom, Window: bucket.Concurrency}
	if n.kind.IsSingleUse {
		limit = bucket.Limit{Tokens: noteRoom, Per: time.Hour, Burst: noteRoom}
	}
	d, err := s.limiter.Check(ctx, bucket.Request{
		Key: n.key, ID: n.id, Limit: limit, Cost: noteBase + v.Round*UpstreamTags + v.Upstream, Reserve: n.kind.Lifetime, OnLost: bucket.Deny,
	})
	if err == nil && d.Allowed {
		return true
	}
	why := "the caller has too many open calls"
	if err != nil {
		why = err.Error()
	} else if d.Degraded {
		why = "the holder cannot be reached"
	}
	s.warn.Log("cannot record the state of an MCP call", why, "kind", n.kind.Name)
	return false
}

// Read returns the state of each of notes.
func (s *Notes) Read(ctx context.Context, notes ...Note) []NoteState {
	reads, states := make([]bucket.Settlement, len(notes)), make([]NoteState, len(notes))
	for i, n := range notes {
		reads[i] = bucket.Settlement{Key: n.key, ID: n.id, Renew: noteRead}
	}
	for i, answer := range s.settle(ctx, reads...) {
		states[i] = decodeNote(answer)
	}
	return states
}

// Renew reads n, and makes it last for another lifetime.
func (s *Notes) Renew(ctx context.Context, n Note) NoteState {
	return decodeNote(s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id, Renew: n.kind.Lifetime})[0])
}

// Close ends n. If that fails, n expires.
func (s *Notes) Close(ctx context.Context, n Note) {
	s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id})
}

// Use ends n, which the caller has just read. It returns false if another call has used n first.
func (s *Notes) Use(ctx context.Context, n Note) bool {
	mark := rand.Int64N(useMarks) //nolint:gosec // a client neither sees nor chooses the mark
	answer := s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id, Cost: mark})[0]
	return !answer.Known || answer.Charged == mark // a note that was open a moment ago still counts if its holder is silent
}

// settle reads, renews or settles notes. It returns one answer for each. A note whose holder does not answer in time is
// not Known.
func (s *Notes) settle(ctx context.Context, all ...bucket.Settlement) []bucket.Settled {
	ctx, cancel := context.WithTimeout(ctx, noteWait)
	defer cancel()
	answers, _ := s.limiter.Settle(ctx, all...) // after an error, the answers of the other holders are still valid
	if len(answers) != len(all) {
		return make([]bucket.Settled, len(all))
	}
	return answers
}
