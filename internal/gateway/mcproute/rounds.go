package mcproute

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// Since protocol version 2026-07-28, a server requests user input with the result input_required.
// The client repeats the call with the input and requestState. Each such request is a round.
//
// Before forwarding that result, the gateway stores a permit for one more round, with the upstream
// and round number, in a note (a shared, expiring record). A request without a permit is a new
// call. Bodies are never changed.

const (
	// linkTTL is the lifetime of a permit, and of an idle task's upstream pin.
	linkTTL = 30 * time.Minute

	// freeRounds follow the charged first round. Official clients give up after 10.
	freeRounds = 15

	// permitIDs is the number of IDs for identical calls and states. Servers may send no state, and
	// the limiter remembers a used ID for two minutes.
	permitIDs = 64
)

// A permit entitles a client to one round of a call.
type permit struct {
	note fleetstate.Note

	// value.Round counts free rounds, including this one. It is 0 once they are used up, and the
	// permit only pins the upstream.
	value fleetstate.NoteValue
}

// readPermits returns the open permits and unused IDs for this call and state.
func (rc *rpcCall) readPermits(ctx context.Context, state string) (permits []permit, free []fleetstate.Note) {
	kind := fleetstate.NoteKind{Name: "pass", Lifetime: linkTTL, IsSingleUse: true}
	m := &rc.links
	first := fleetstate.NewNote(kind, rc.Request.Route.Name, rc.Request.Caller(), rc.body.Messages[0].Method, m.target,
		canonicalJSON(m.arguments), state)
	places := make([]fleetstate.Note, permitIDs)
	for i := range places {
		places[i] = first.Numbered(i)
	}
	for i, read := range rc.plugin.notes.Read(ctx, places...) {
		if read.IsOpen {
			permits = append(permits, permit{places[i], read.Value})
		} else if !read.IsKnown {
			free = append(free, places[i])
		}
	}
	return permits, free
}

func (rc *rpcCall) issuePermit(ctx context.Context, state string) {
	_, free := rc.readPermits(ctx, state)
	if len(free) == 0 {
		rc.plugin.warn.Log("cannot record the state of an MCP call", "the caller has too many identical calls", "kind", "pass")
		return
	}
	place := free[rand.N(len(free))] //nolint:gosec // the choice only keeps concurrent calls apart
	rc.plugin.notes.Write(ctx, place,
		fleetstate.NoteValue{Round: (rc.links.rounds + 1) % (freeRounds + 1), Upstream: upstreamTag(rc.Request.Upstream.Server())})
}

// findPermit exempts rc from request limits if it has a permit.
func (rc *rpcCall) findPermit(ctx context.Context, state string) {
	rc.links.permits, _ = rc.readPermits(ctx, state)
	if len(rc.links.permits) == 0 {
		return
	}
	first := rc.links.permits[0]
	rc.links.permits = slices.DeleteFunc(rc.links.permits, func(p permit) bool { return (p.value.Round == 0) != (first.value.Round == 0) })
	if first.value.Round > 0 {
		rc.body.Messages[0].Role = policy.Resume
	}
}

// OnAdmitted consumes any permit and pins its upstream. A round that a limit rejects thus keeps its
// permit. It returns nil if it rejected r.
func (rc *rpcCall) OnAdmitted(w http.ResponseWriter, r *http.Request) *http.Request {
	for _, p := range rc.links.permits {
		if rc.plugin.notes.Consume(r.Context(), p.note) {
			rc.links.rounds = p.value.Round
			rc.pinUpstream(p.value)
			return r
		}
	}
	if len(rc.links.permits) == 0 {
		return r
	}
	f := problem.New("denied", http.StatusTooManyRequests, "Call already continued",
		"Another request sent the same requestState. If you retry this request, it counts as a new call")
	rc.Request.Proxy.Reject(w, r, f)
	return nil
}

// taskNote identifies the note with a task's upstream tag.
func (rc *rpcCall) taskNote(id string) fleetstate.Note {
	return fleetstate.NewNote(fleetstate.NoteKind{Name: "task", Lifetime: linkTTL}, rc.Request.Route.Name, rc.Request.Caller(), id)
}

func (rc *rpcCall) pinToTask(ctx context.Context, id string) {
	if read := rc.plugin.notes.Renew(ctx, rc.taskNote(id)); read.IsOpen {
		rc.pinUpstream(read.Value)
	}
}

func (rc *rpcCall) recordResult(ctx context.Context, r callResult) {
	switch {
	case r.kind == "input_required":
		rc.issuePermit(ctx, r.state)
	case r.kind == "task" && len(rc.Request.Pool.Servers()) > 1:
		rc.plugin.notes.Write(ctx, rc.taskNote(r.task), fleetstate.NoteValue{Upstream: upstreamTag(rc.Request.Upstream.Server())})
	}
}

// upstreamTag is a short hash of u's URL, so it is stable across policy changes.
func upstreamTag(u *upstream.Server) int64 {
	sum := sha256.Sum256([]byte(u.URL.String()))
	return int64(binary.BigEndian.Uint16(sum[:]) % fleetstate.UpstreamTags)
}

// pinUpstream does nothing if the route has lost that upstream.
func (rc *rpcCall) pinUpstream(value fleetstate.NoteValue) {
	if i := slices.IndexFunc(rc.Request.Pool.Servers(), func(u *upstream.Server) bool { return upstreamTag(u) == value.Upstream }); i >= 0 {
		rc.Request.Upstream.Pin(rc.Request.Pool, i)
	}
}
