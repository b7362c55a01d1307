package mcproute

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/sleep"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// In a session, a client cancels a call with notifications/cancelled, and both sides may leave the call's stream open. Only
// the gateway that has the stream frees the slots, and it ends the stream first. So no answer passes without a slot. If the
// notification arrives at another gateway, that one writes a note, and waits until the gateway of the call has closed it.

const (
	cancelEvery = 200 * time.Millisecond // interval between reads of the notes on running calls
	cancelPoll  = 20 * time.Millisecond  // interval between reads of a note by the gateway that wrote it
	cancelWait  = time.Second            // the longest delay of the answer to a notification
)

// cancelNote returns the note that cancels the call with the given JSON-RPC ID in rc's session.
func (rc *rpcCall) cancelNote(id []byte) fleetstate.Note {
	kind := fleetstate.NoteKind{Name: "cancel", Lifetime: plugin.SlotLifetime}
	return fleetstate.NewNote(kind, rc.Request.Route.Name, rc.Request.Caller(), rc.links.session, canonicalJSON(id))
}

// A cancellable is a call that holds slots, and that its client may cancel.
type cancellable struct {
	note      fleetstate.Note
	freeSlots func()
	abort     context.CancelFunc // ends the request to the upstream

	cancelled atomic.Bool
	over      atomic.Bool // the request to the upstream has ended
}

// cancel ends the answer to c, and frees its slots.
func (c *cancellable) cancel() {
	c.cancelled.Store(true)
	c.freeSlots()
	c.abort()
}

// cancellables has the cancellable calls of a gateway. The zero value is empty.
type cancellables struct {
	mu     sync.Mutex
	byNote map[fleetstate.Note][]*cancellable // guarded by mu; a client that repeats an ID has several calls with one note
}

// add adds c. It stays until the first read of its note after its end, so that a notification which crosses the answer need
// not wait.
func (s *cancellables) add(c *cancellable) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNote == nil {
		s.byNote = map[fleetstate.Note][]*cancellable{}
	}
	s.byNote[c.note] = append(s.byNote[c.note], c)
}

// cancel cancels and removes the calls that have the note n, and reports whether there were any.
func (s *cancellables) cancel(n fleetstate.Note) bool {
	s.mu.Lock()
	calls := s.byNote[n]
	delete(s.byNote, n)
	s.mu.Unlock()
	for _, c := range calls {
		c.cancel()
	}
	return len(calls) > 0
}

// takeNotes returns the notes of all calls, and removes the calls that have ended.
func (s *cancellables) takeNotes() (all []fleetstate.Note) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, calls := range s.byNote {
		all = append(all, n)
		if s.byNote[n] = slices.DeleteFunc(calls, func(c *cancellable) bool { return c.over.Load() }); len(s.byNote[n]) == 0 {
			delete(s.byNote, n)
		}
	}
	return all
}

// Run ends the calls that were cancelled at other gateways, until ctx ends.
func (p *Plugin) Run(ctx context.Context) {
	for sleep.For(ctx, cancelEvery); ctx.Err() == nil; sleep.For(ctx, cancelEvery) {
		var children sync.WaitGroup
		for notes := range slices.Chunk(p.cancellables.takeNotes(), settle.MaxBatch) {
			children.Go(func() { p.cancelNoted(ctx, notes) })
		}
		children.Wait()
	}
}

// cancelNoted cancels the calls of those notes that exist, and then closes these notes.
func (p *Plugin) cancelNoted(ctx context.Context, notes []fleetstate.Note) {
	var children sync.WaitGroup
	for i, read := range p.notes.Read(ctx, notes...) {
		if read.IsOpen {
			children.Go(func() {
				p.cancellables.cancel(notes[i])
				p.notes.Close(ctx, notes[i])
			})
		}
	}
	children.Wait()
}

// cancelCall cancels the call that rc's notification names. It returns when the call's slots are free, or after cancelWait.
func (rc *rpcCall) cancelCall(ctx context.Context) {
	p, n := rc.plugin, rc.cancelNote(rc.links.cancels)
	if p.cancellables.cancel(n) || !p.notes.Write(ctx, n, fleetstate.NoteValue{}) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cancelWait)
	defer cancel()
	for isOpen := true; isOpen && ctx.Err() == nil; {
		sleep.For(ctx, cancelPoll)
		isOpen = p.notes.Read(ctx, n)[0].IsOpen
	}
}

// isCancellable reports whether a notification may free slots of rc. Without a session, an ID does not identify a call.
func (rc *rpcCall) isCancellable() bool {
	return rc.links.session != "" && !rc.body.Batch && len(rc.body.IDs) == 1 &&
		slices.ContainsFunc(rc.Request.Reservations.All, func(a plugin.Reserved) bool { return a.Unit == verdict.Slots })
}

// sendCancellable sends r, the call of rc, through next. If the call is cancelled, its answer ends like an event stream
// without a response. An error or a broken stream would end the whole session of some clients.
func (rc *rpcCall) sendCancellable(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	ctx, abort := context.WithCancel(r.Context()) // it ends with r at the latest
	c := &cancellable{note: rc.cancelNote(rc.body.IDs[0]), freeSlots: rc.Request.Reservations.SlotReleaser(r.Context()), abort: abort}
	context.AfterFunc(ctx, func() { c.over.Store(true) })
	rc.plugin.cancellables.add(c)
	res, err := next.RoundTrip(r.WithContext(ctx))
	switch {
	case c.cancelled.Load():
		if err == nil {
			_ = res.Body.Close() // the answer is not used
		}
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {plugin.EventStream}}, Body: http.NoBody, Request: r}, nil
	case err == nil && res.StatusCode != http.StatusSwitchingProtocols:
		res.Body = &cancellableBody{res.Body, c}
	}
	return res, err
}

// isEventStream reports whether h is the header of server-sent events.
func isEventStream(h http.Header) bool {
	return strings.HasPrefix(strings.ToLower(h.Get("Content-Type")), plugin.EventStream)
}

// A cancellableBody is the body of an answer that ends when its call is cancelled.
type cancellableBody struct {
	io.ReadCloser
	call *cancellable
}

// Read implements io.Reader.
func (b *cancellableBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.call.cancelled.Load() {
		return 0, io.EOF
	}
	return n, err
}
