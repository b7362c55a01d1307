package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
)

// Since version 2026-07-28 of the protocol, a server asks its user by the result input_required. The client then repeats
// the call with the answers and the result's requestState. Each of these requests is a round of the call.
//
// Before the client gets such a result, the gateway writes a note that is a pass for one more round. The note's value has
// the upstream and the number of the round. A request without a pass is a new call, whatever state it has. The gateway changes
// no body, so gateways of older releases still forward all rounds.

const (
	// followFor is how long a pass lasts, and how long the upstream of a task is remembered after the last request about it.
	followFor = 30 * time.Minute

	// freeRounds is the number of rounds after the first that are not charged. The official clients give up after 10.
	freeRounds = 15

	// passPlaces is the number of IDs that the passes of equal calls with equal states can have. Servers need not send a
	// state, and the limiter remembers the ID of a used pass for two minutes.
	passPlaces = 64

	// passMarks is the number of final costs from which a gateway draws one when it uses a pass. The limiter answers every
	// settlement with the first cost, so a gateway can recognize that another one has used the pass.
	passMarks = 1 << 11

	tagBits = 15 // the lowest bits of a note's value are the tag of an upstream
)

// A pass entitles a client to one round of a call.
type pass struct {
	note  note
	value int64
}

// round returns the number of free rounds of the call, including that of p. It is 0 if p only leads to the upstream, because
// the call has had all its free rounds.
func (p pass) round() int64 { return p.value >> tagBits }

// readPasses returns the passes for x's call with the given state, and the places that are free for further ones.
func (x *exchange) readPasses(ctx context.Context, state string) (passes []pass, free []note) {
	kind := noteKind{"pass", followFor, bucket.Limit{Tokens: noteRoom, Per: time.Hour, Burst: noteRoom}}
	m := &x.mcp
	first := x.newNote(kind, x.carried.Messages[0].Method, m.target, canonicalJSON(m.arguments), state)
	places, reads := make([]note, passPlaces), make([]bucket.Settlement, passPlaces)
	for i := range places {
		places[i] = note{kind, first.key, first.id + strconv.Itoa(i)}
		reads[i] = places[i].renewal(noteRead)
	}
	for i, answer := range x.gateway.settleNotes(ctx, reads...) {
		if value, ok := noteValue(answer); ok {
			passes = append(passes, pass{places[i], value})
		} else if !answer.Known {
			free = append(free, places[i])
		}
	}
	return passes, free
}

// issuePass writes the pass for the next round of x's call, whose result has the given state.
func (x *exchange) issuePass(ctx context.Context, state string) {
	_, free := x.readPasses(ctx, state)
	if len(free) == 0 {
		x.gateway.keeper.warn.log("state of an MCP call is not recorded", "the caller has too many identical calls", "kind", "pass")
		return
	}
	place := free[rand.N(len(free))] //nolint:gosec // the choice only keeps concurrent calls apart
	x.gateway.writeNote(ctx, place, (x.mcp.rounds+1)%(freeRounds+1)<<tagBits|x.upstream.tag())
}

// findPass exempts x from limits of requests if it has a pass for the given state.
func (x *exchange) findPass(ctx context.Context, state string) {
	x.mcp.passes, _ = x.readPasses(ctx, state)
	if len(x.mcp.passes) == 0 {
		return
	}
	first := x.mcp.passes[0]
	x.mcp.passes = slices.DeleteFunc(x.mcp.passes, func(p pass) bool { return (p.round() == 0) != (first.round() == 0) })
	if first.round() > 0 {
		x.carried.Messages[0].Role = policy.Resume
	}
}

// usePass uses up a pass of x, if x has any, and selects its upstream. It runs after the limits have admitted x, so a round
// that they refuse keeps its pass. It reports whether the request may go on. If not, it has answered the request.
func (x *exchange) usePass(w http.ResponseWriter, r *http.Request) bool {
	for _, p := range x.mcp.passes {
		mark := rand.Int64N(passMarks) //nolint:gosec // a client neither sees nor chooses the mark
		answer := x.gateway.settleNotes(r.Context(), bucket.Settlement{Key: p.note.key, ID: p.note.id, Cost: mark})[0]
		if !answer.Known || answer.Charged == mark { // a pass that was valid a moment ago still counts if its holder is silent
			x.mcp.rounds = p.round()
			x.stayAt(p.value)
			return true
		}
	}
	if len(x.mcp.passes) == 0 {
		return true
	}
	f := newRefusal("denied", http.StatusTooManyRequests, "Call already continued",
		"Another request sent the same requestState. If you retry this request, it counts as a new call")
	x.refuse(w, r, f)
	return false
}

// taskNote returns the note whose value is the tag of the upstream that has the task with the given ID.
func (x *exchange) taskNote(id string) note {
	return x.newNote(noteKind{"task", followFor, bucket.Limit{Burst: noteRoom, Window: bucket.Concurrency}}, id)
}

// followTask makes x go to the upstream that has the task with the given ID, if that upstream is known.
func (x *exchange) followTask(ctx context.Context, id string) {
	if value, ok := noteValue(x.gateway.settleNotes(ctx, x.taskNote(id).renewal(followFor))[0]); ok {
		x.stayAt(value)
	}
}

// recordResult writes the note that the later requests of x's call need, if there are any.
func (x *exchange) recordResult(ctx context.Context, r callResult) {
	switch {
	case r.kind == "input_required":
		x.issuePass(ctx, r.state)
	case r.kind == "task" && len(x.site.pool.all) > 1:
		x.gateway.writeNote(ctx, x.taskNote(r.task), x.upstream.tag())
	}
}

// tag returns a number that identifies u on its route, also after the policy has changed.
func (u *upstream) tag() int64 {
	sum := sha256.Sum256([]byte(u.url.String()))
	return int64(binary.BigEndian.Uint16(sum[:]) % (1 << tagBits))
}

// stayAt makes x go to the upstream whose tag is in the given value of a note, if the route still has that upstream.
func (x *exchange) stayAt(value int64) {
	if i := slices.IndexFunc(x.site.pool.all, func(u *upstream) bool { return u.tag() == value%(1<<tagBits) }); i >= 0 {
		x.avoidAllBut(i)
	}
}
