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

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/plugin"
)

// After notifications/cancelled, both sides may leave the call's stream open. Only the gateway with
// the stream frees the slots, ending the stream first so that no response passes without one. Any
// other gateway writes a note (a shared, expiring record) and waits for it to be closed.

const (
	cancelCheckInterval = 200 * time.Millisecond // polling by the call's gateway
	cancelAckInterval   = 20 * time.Millisecond  // polling by the note's writer
	cancelAckTimeout    = time.Second
)

// cancelNote identifies a cancellation by session and JSON-RPC ID.
func (rc *rpcCall) cancelNote(id []byte) fleetstate.Note {
	kind := fleetstate.NoteKind{Name: "cancel", Lifetime: settle.SlotLifetime}
	return fleetstate.NewNote(kind, rc.Request.Route.Name, rc.Request.Caller(), rc.links.session, canonicalJSON(id))
}

// A cancellable is a slot-holding call that its client may cancel.
type cancellable struct {
	note      fleetstate.Note
	freeSlots func()
	abort     context.CancelFunc // cancels the upstream request

	cancelled atomic.Bool
	done      atomic.Bool
}

func (c *cancellable) cancel() {
	c.cancelled.Store(true)
	c.freeSlots()
	c.abort()
}

// cancellables indexes a gateway's calls. The zero value is empty.
type cancellables struct {
	mu     sync.Mutex
	byNote map[fleetstate.Note][]*cancellable // guarded by mu; clients may repeat IDs
}

// add keeps c for one poll past its end, so a notification racing with the response need not wait.
func (s *cancellables) add(c *cancellable) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNote == nil {
		s.byNote = map[fleetstate.Note][]*cancellable{}
	}
	s.byNote[c.note] = append(s.byNote[c.note], c)
}

// cancel reports whether any call matched n.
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

// takeNotes returns all calls' notes and prunes finished calls.
func (s *cancellables) takeNotes() (all []fleetstate.Note) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, calls := range s.byNote {
		all = append(all, n)
		if s.byNote[n] = slices.DeleteFunc(calls, func(c *cancellable) bool { return c.done.Load() }); len(s.byNote[n]) == 0 {
			delete(s.byNote, n)
		}
	}
	return all
}

// Run applies cancellations from other gateways until ctx ends.
func (p *Plugin) Run(ctx context.Context) {
	for clock.Pause(ctx, cancelCheckInterval); ctx.Err() == nil; clock.Pause(ctx, cancelCheckInterval) {
		var children sync.WaitGroup
		for notes := range slices.Chunk(p.cancellables.takeNotes(), settle.MaxBatch) {
			children.Go(func() { p.cancelNoted(ctx, notes) })
		}
		children.Wait()
	}
}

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

// cancelCall handles a notification, waiting up to cancelAckTimeout for the slots to be freed.
func (rc *rpcCall) cancelCall(ctx context.Context) {
	p, n := rc.plugin, rc.cancelNote(rc.links.cancels)
	if p.cancellables.cancel(n) || !p.notes.Write(ctx, n, fleetstate.NoteValue{}) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cancelAckTimeout)
	defer cancel()
	for isOpen := true; isOpen && ctx.Err() == nil; {
		clock.Pause(ctx, cancelAckInterval)
		isOpen = p.notes.Read(ctx, n)[0].IsOpen
	}
}

// isCancellable requires a session, without which an ID does not identify a call.
func (rc *rpcCall) isCancellable() bool {
	return rc.links.session != "" && !rc.body.Batch && len(rc.body.IDs) == 1 &&
		slices.ContainsFunc(rc.Request.Reservations.All, func(a plugin.Reserved) bool { return a.Unit == verdict.Slots })
}

// sendCancellable ends a canceled call like an empty event stream, because an error or broken
// stream would end some clients' sessions.
func (rc *rpcCall) sendCancellable(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	ctx, abort := context.WithCancel(r.Context()) // it ends with r at the latest
	c := &cancellable{note: rc.cancelNote(rc.body.IDs[0]), freeSlots: rc.Request.Reservations.SlotReleaser(r.Context()), abort: abort}
	context.AfterFunc(ctx, func() { c.done.Store(true) })
	rc.plugin.cancellables.add(c)
	res, err := next.RoundTrip(r.WithContext(ctx))
	switch {
	case c.cancelled.Load():
		if err == nil {
			_ = res.Body.Close()
		}
		return &http.Response{
			StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {plugin.EventStream}}, Body: http.NoBody, Request: r,
		}, nil
	case err == nil && res.StatusCode != http.StatusSwitchingProtocols:
		res.Body = &cancellableBody{res.Body, c}
	}
	return res, err
}

func isEventStream(h http.Header) bool {
	return strings.HasPrefix(strings.ToLower(h.Get("Content-Type")), plugin.EventStream)
}

// A cancellableBody returns EOF once its call is canceled.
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
