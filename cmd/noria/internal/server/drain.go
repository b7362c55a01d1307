package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// leave stops the node gracefully: it fails readiness, waits for the drain delay, finishes requests
// while handing off partitions, and saves the rest. It is bounded by ctx and by the drain timeout
// plus the stream timeout. It fails only if buckets were lost or not saved. After an incomplete
// handoff, other nodes usually have them or their replicas.
func (s *Server) leave(ctx context.Context) (loss error) {
	began := time.Now()
	d := newDrain(s, began)
	s.systemd.Notify("STOPPING=1")
	close(s.stopping)
	awaitClosed(ctx, nil, began.Add(s.Settings.Drain.Delay))
	close(s.ending)
	d.run(ctx)
	hasFailed := ctx.Err() != nil
	ctx, cancel := context.WithDeadline(ctx, d.deadline)
	defer cancel()
	if !hasFailed || s.Settings.State.Dir() != "" { // even if no time is left, Leave saves and reports a loss
		switch err := s.Node.Leave(ctx); {
		case errors.Is(err, cluster.ErrNotSaved), errors.Is(err, cluster.ErrBucketsLost):
			loss = &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("node %s: %w", s.Settings.Name, err)}
		case err != nil:
			s.log.Warn("left before the handoff was complete", "node", s.Settings.Name, "err", err)
		default:
			s.log.Info("left", "node", s.Settings.Name, "took", time.Since(began))
		}
	}
	s.console.Close() // open pages would delay the shutdown
	s.Admin.Stop(ctx)
	s.traces.Stop() //nolint:contextcheck // remaining spans are sent even if there is no time left
	return loss
}

const (
	// flushWait lets finished responses reach their connections before they close.
	flushWait = 500 * time.Millisecond

	// cleanupReserve is the time kept for settling, saving and notifying peers after the last call.
	cleanupReserve = 4 * time.Second
)

// A drain is the part of a graceful stop in which requests finish and partitions move.
type drain struct {
	server   *Server
	deadline time.Time     // of the whole stop; waiting for LLM responses extends it
	latest   time.Time     // the bound of deadline
	reserve  time.Duration // cleanupReserve, or a third of the drain timeout if less
}

func newDrain(s *Server, began time.Time) *drain {
	times := &s.Settings.Drain
	end := began.Add(times.EffectiveTimeout())
	return &drain{
		server: s, deadline: end, latest: end.Add(times.StreamTimeout()),
		reserve: min((times.EffectiveTimeout()-times.Delay)/3, cleanupReserve),
	}
}

// run returns when this node's requests are settled and no other node needs it, or the time is up.
func (d *drain) run(ctx context.Context) {
	s, finishing := d.server, cluster.BeginFinishing(d.server.Node)
	if s.gateway == nil {
		finishing.Done()
	}
	handoffCtx, cancel := context.WithDeadline(ctx, d.deadline)
	defer cancel()
	handedOff := make(chan struct{})
	go func() {
		defer close(handedOff)
		_ = s.Node.HandOver(handoffCtx) // Leave will return the same error
	}()
	d.finishRequests(ctx, handedOff)
	d.settle(ctx)
	finishing.Done()
	<-handedOff
	if finishing.IsNeeded() {
		s.log.Info("all holders are stopping, waiting for requests on other nodes", "node", s.Settings.Name)
		d.extendWhile(ctx, finishing.IsNeeded, d.latest.Add(-d.reserve/2))
	}
}

// finishRequests stops accepting requests, waits for those in flight and aborts overdue ones.
func (d *drain) finishRequests(ctx context.Context, handedOff <-chan struct{}) {
	s, requestsEnd := d.server, d.deadline.Add(-d.reserve)
	open, closePorts := context.WithCancel(ctx)
	closed := make(chan struct{})
	defer func() { closePorts(); <-closed }()
	go func() {
		defer close(closed)
		var ports sync.WaitGroup
		for _, port := range s.Listeners {
			ports.Go(func() { port.Stop(open) })
		}
		ports.Wait()
	}()
	awaitClosed(ctx, handedOff, requestsEnd)
	callsEnd, help := requestsEnd, "increase --drain-timeout to let them finish, or set --stream-drain-timeout for LLM responses"
	if wait := s.Settings.Drain.StreamTimeout(); wait > 0 {
		callsEnd, help = time.Now().Add(wait), "increase --stream-drain-timeout for LLM responses, or --drain-timeout for other requests"
	}
	abort := sync.OnceFunc(func() { d.abort(ctx, help) })
	awaitClosed(ctx, closed, earlier(requestsEnd, callsEnd)) // open connections may still bring calls
	if d.hasCalls() {
		s.log.Info("waiting for LLM responses", "node", s.Settings.Name, "call_count", s.gateway.ModelCalls())
		d.extendWhile(ctx, d.hasCalls, callsEnd)
		if d.hasCalls() {
			abort()
		}
		awaitClosed(ctx, closed, time.Now().Add(min(flushWait, d.reserve/8)))
	}
	if !awaitClosed(ctx, closed, requestsEnd) {
		abort()
	}
}

// hasCalls reports whether LLM calls are in progress.
func (d *drain) hasCalls() bool { return d.server.gateway != nil && d.server.gateway.ModelCalls() > 0 }

// abort logs the number of in-flight calls and fails the LLM calls among them.
func (d *drain) abort(ctx context.Context, help string) {
	s := d.server
	if calls := s.admission.gate.Stats().Calls; calls > 0 {
		s.log.Warn("aborted requests that did not finish before shutdown", "node", s.Settings.Name, "calls", calls, "help", help)
	}
	if s.gateway != nil {
		s.gateway.Cut()
		waitWhile(ctx, d.hasCalls, time.Now().Add(d.reserve/3))
	}
}

// settle waits until the holders have the cost of all calls.
func (d *drain) settle(ctx context.Context) {
	s := d.server
	if s.gateway == nil {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, d.deadline)
	defer cancel()
	s.gateway.CloseWebSockets(ctx)
	waitWhile(ctx, d.hasCalls, time.Now().Add(d.reserve/4)) // handlers outlive their connections
	if left := s.gateway.Drain(ctx); left > 0 {
		s.log.Warn("stopped before all reservations were settled", "node", s.Settings.Name, "left", left)
	}
}

// extendWhile is waitWhile, after which the drain timeout starts again.
func (d *drain) extendWhile(ctx context.Context, isBusy func() bool, end time.Time) {
	waitWhile(ctx, isBusy, end)
	d.deadline = earlier(time.Now().Add(d.server.Settings.Drain.EffectiveTimeout()), d.latest)
}

// waitWhile polls isBusy until it is false, end passes or ctx ends.
func waitWhile(ctx context.Context, isBusy func() bool, end time.Time) {
	for isBusy() && ctx.Err() == nil && time.Now().Before(end) {
		time.Sleep(10 * time.Millisecond)
	}
}

// awaitClosed reports whether c closes before end passes or ctx ends.
func awaitClosed(ctx context.Context, c <-chan struct{}, end time.Time) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
	case <-time.After(time.Until(end)):
	}
	return false
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// rebalanceClients prompts clients to reconnect whenever a node joins or returns, until ctx ends.
func (s *Server) rebalanceClients(ctx context.Context) error {
	select {
	case <-s.Node.Ready():
	case <-ctx.Done():
		return nil
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Host.Reconnector.Run(ctx) }) // Run returns no errors
	defer wg.Wait()
	for members := s.Node.Follow(0); ; {
		ev, _, err := members.Next(ctx)
		if err != nil {
			return nil // ctx has ended
		}
		if ev.Member != ev.Node && (ev.Kind == cluster.EventJoined || ev.Kind == cluster.EventBack) {
			s.Host.Reconnector.Changed()
		}
	}
}
