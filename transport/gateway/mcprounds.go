package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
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
)

// A pass entitles a client to one round of a call.
type pass struct {
	note fleetstate.Note

	// value.Round is the number of free rounds of the call, including this one. It is 0 if the pass only leads to the upstream,
	// because the call has had all its free rounds.
	value fleetstate.NoteValue
}

// readPasses returns the passes for x's call with the given state, and the places that are free for further ones.
func (x *exchange) readPasses(ctx context.Context, state string) (passes []pass, free []fleetstate.Note) {
	kind := fleetstate.NoteKind{Name: "pass", Lifetime: followFor, IsSingleUse: true}
	m := &x.mcp
	first := fleetstate.NewNote(kind, x.site.route.Name, x.caller(), x.carried.Messages[0].Method, m.target, canonicalJSON(m.arguments), state)
	places := make([]fleetstate.Note, passPlaces)
	for i := range places {
		places[i] = first.Numbered(i)
	}
	for i, read := range x.gateway.notes.Read(ctx, places...) {
		if read.IsOpen {
			passes = append(passes, pass{places[i], read.Value})
		} else if !read.IsKnown {
			free = append(free, places[i])
		}
	}
	return passes, free
}

// issuePass writes the pass for the next round of x's call, whose result has the given state.
func (x *exchange) issuePass(ctx context.Context, state string) {
	_, free := x.readPasses(ctx, state)
	if len(free) == 0 {
		x.gateway.warn.Log("state of an MCP call is not recorded", "the caller has too many identical calls", "kind", "pass")
		return
	}
	place := free[rand.N(len(free))] //nolint:gosec // the choice only keeps concurrent calls apart
	x.gateway.notes.Write(ctx, place, fleetstate.NoteValue{Round: (x.mcp.rounds + 1) % (freeRounds + 1), Upstream: upstreamTag(x.upstream.Server())})
}

// findPass exempts x from limits of requests if it has a pass for the given state.
func (x *exchange) findPass(ctx context.Context, state string) {
	x.mcp.passes, _ = x.readPasses(ctx, state)
	if len(x.mcp.passes) == 0 {
		return
	}
	first := x.mcp.passes[0]
	x.mcp.passes = slices.DeleteFunc(x.mcp.passes, func(p pass) bool { return (p.value.Round == 0) != (first.value.Round == 0) })
	if first.value.Round > 0 {
		x.carried.Messages[0].Role = policy.Resume
	}
}

// usePass uses up a pass of x, if x has any, and selects its upstream. It runs after the limits have admitted x, so a round
// that they refuse keeps its pass. It reports whether the request may go on. If not, it has answered the request.
func (x *exchange) usePass(w http.ResponseWriter, r *http.Request) bool {
	for _, p := range x.mcp.passes {
		if x.gateway.notes.Use(r.Context(), p.note) {
			x.mcp.rounds = p.value.Round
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
func (x *exchange) taskNote(id string) fleetstate.Note {
	return fleetstate.NewNote(fleetstate.NoteKind{Name: "task", Lifetime: followFor}, x.site.route.Name, x.caller(), id)
}

// followTask makes x go to the upstream that has the task with the given ID, if that upstream is known.
func (x *exchange) followTask(ctx context.Context, id string) {
	if read := x.gateway.notes.Renew(ctx, x.taskNote(id)); read.IsOpen {
		x.stayAt(read.Value)
	}
}

// recordResult writes the note that the later requests of x's call need, if there are any.
func (x *exchange) recordResult(ctx context.Context, r callResult) {
	switch {
	case r.kind == "input_required":
		x.issuePass(ctx, r.state)
	case r.kind == "task" && len(x.site.pool.Servers()) > 1:
		x.gateway.notes.Write(ctx, x.taskNote(r.task), fleetstate.NoteValue{Upstream: upstreamTag(x.upstream.Server())})
	}
}

// upstreamTag returns a number that identifies u on its route, also after the policy has changed.
func upstreamTag(u *upstream.Server) int64 {
	sum := sha256.Sum256([]byte(u.URL.String()))
	return int64(binary.BigEndian.Uint16(sum[:]) % fleetstate.UpstreamTags)
}

// stayAt makes x go to the upstream whose tag is in the given value of a note, if the route still has that upstream.
func (x *exchange) stayAt(value fleetstate.NoteValue) {
	if i := slices.IndexFunc(x.site.pool.Servers(), func(u *upstream.Server) bool { return upstreamTag(u) == value.Upstream }); i >= 0 {
		x.upstream.Pin(x.site.pool, i)
	}
}
