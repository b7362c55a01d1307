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
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/ratelog"
)

// Requests of one MCP call may reach different gateways, which share state in notes. A note is a
// reservation whose cost encodes a small number, so it is replicated, expires, and is readable
// anywhere. Notes of one kind and caller share a key, whose limit bounds their number.

// A NoteKind is a kind of note.
type NoteKind struct {
	Name        string
	Lifetime    time.Duration
	IsSingleUse bool // for Notes.Consume
}

// A NoteValue is the content of a note.
type NoteValue struct {
	Round    int64 // 0 to 15: counts a call's free follow-up requests with user input
	Upstream int64 // a tag (hash of the upstream's URL) below UpstreamTags
}

// UpstreamTags is the number of tags that a note can distinguish.
const UpstreamTags = 1 << 15

const (
	noteBase     = 1 << 19 // a note costs noteBase plus its value, which is less than noteBase
	noteCapacity = 1 << 28 // burst for 256 to 512 notes

	noteTimeout = 2 * time.Second

	// Consume settles at a random cost below nonceRange. The limiter always returns the first
	// settlement's cost, which reveals who won.
	nonceRange = 1 << 11

	// noteRead is a renewal too short to change a reservation, so it only reads.
	noteRead = time.Nanosecond

	// anonymousKeys is the number of keys per kind that anonymous callers share, since their
	// addresses may change mid-call.
	anonymousKeys = 32
)

// A Note identifies a note, which need not exist. It is comparable.
type Note struct {
	kind    NoteKind
	key, id string
}

// NewNote identifies a note by kind, route, caller and subject. c may be nil.
func NewNote(kind NoteKind, route string, c *policy.Caller, subject ...string) Note {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", route, subject))
	owner := strconv.Itoa(int(sum[len(sum)-1] % anonymousKeys))
	if c != nil && c.ID != "" {
		// Namesake marks a token or proxy identity whose ID an API key also has.
		who := sha256.Sum256(fmt.Appendf(nil, "%t %s", c.Namesake, c.ID))
		owner = base64.RawURLEncoding.EncodeToString(who[:18])
	}
	return Note{kind, keyparts.MCPPrefix + kind.Name + "/" + owner, base64.RawURLEncoding.EncodeToString(sum[:18])}
}

// Numbered returns one of several notes about the subject of n.
func (n Note) Numbered(i int) Note { return Note{n.kind, n.key, n.id + strconv.Itoa(i)} }

// A NoteState is the result of reading a note.
type NoteState struct {
	IsKnown bool      // exists or ended recently; false on timeout
	IsOpen  bool      // neither closed nor consumed
	Value   NoteValue // of an open note
}

func decodeNote(s bucket.Settled) NoteState {
	v := s.Reserved - noteBase
	return NoteState{s.Known, s.Known && s.Charged == s.Reserved, NoteValue{Round: v / UpstreamTags, Upstream: v % UpstreamTags}}
}

// Notes reads and writes notes. Its methods are safe for concurrent use and block for at most two seconds.
type Notes struct {
	limiter Limiter
	warn    *ratelog.Warner
}

// NewNotes returns the notes in the buckets of l.
func NewNotes(l Limiter, warn *ratelog.Warner) *Notes { return &Notes{l, warn} }

// Write stores n and reports success. It logs failures.
func (s *Notes) Write(ctx context.Context, n Note, v NoteValue) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	limit := bucket.Limit{Burst: noteCapacity, Window: bucket.Concurrency}
	if n.kind.IsSingleUse {
		limit = bucket.Limit{Tokens: noteCapacity, Per: time.Hour, Burst: noteCapacity}
	}
	d, err := s.limiter.Check(ctx, bucket.Request{
		Key: n.key, ID: n.id, Limit: limit, Cost: noteBase + v.Round*UpstreamTags + v.Upstream,
		Reserve: n.kind.Lifetime, OnLost: bucket.Deny,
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
	for i, response := range s.settle(ctx, reads...) {
		states[i] = decodeNote(response)
	}
	return states
}

// Renew reads n and restarts its lifetime.
func (s *Notes) Renew(ctx context.Context, n Note) NoteState {
	return decodeNote(s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id, Renew: n.kind.Lifetime})[0])
}

// Close ends n. If that fails, n expires.
func (s *Notes) Close(ctx context.Context, n Note) {
	s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id})
}

// Consume ends n, which was just read. It returns false if another call consumed it first.
func (s *Notes) Consume(ctx context.Context, n Note) bool {
	nonce := rand.Int64N(nonceRange) //nolint:gosec // a client neither sees nor chooses the nonce
	response := s.settle(ctx, bucket.Settlement{Key: n.key, ID: n.id, Cost: nonce})[0]
	return !response.Known || response.Charged == nonce // fail open if the holder has just stalled
}

// settle returns one result per settlement, which is not Known on timeout.
func (s *Notes) settle(ctx context.Context, all ...bucket.Settlement) []bucket.Settled {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	responses, _ := s.limiter.Settle(ctx, all...) // partial results are valid
	if len(responses) != len(all) {
		return make([]bucket.Settled, len(all))
	}
	return responses
}
