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

// leave stops the node gracefully. It reports the node as not ready, and takes requests for a while longer. Then it answers the
// requests in progress while it hands over partitions, and saves the rest. This takes at most settings.drain, or less if ctx ends.
// It returns an error only if saving fails, because other nodes have the partitions that were handed over and replicas of the
// rest.
func (s *Server) leave(ctx context.Context) (unsaved error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, s.Settings.Drain.Within())
	defer cancel()
	s.systemd.Tell("STOPPING=1")
	close(s.stopping)
	s.linger(ctx)
	close(s.ending)
	handed := make(chan struct{})
	go func() {
		defer close(handed)
		_ = s.Node.HandOver(ctx) // Leave will return the same error
	}()
	s.answerOut(ctx)
	if s.gateway != nil {
		if left := s.gateway.Drain(ctx); left > 0 {
			s.log.Warn("stopped before all reservations were settled", "node", s.Settings.Name, "left", left)
		}
	}
	<-handed
	if ctx.Err() == nil || s.state != nil { // the node must save even if no time is left
		switch err := s.Node.Leave(ctx); {
		case errors.Is(err, cluster.ErrNotSaved):
			unsaved = &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("node %s: %w", s.Settings.Name, err)}
		case err != nil:
			s.log.Warn("left without handing over everything", "node", s.Settings.Name, "err", err)
		default:
			s.log.Info("left", "node", s.Settings.Name, "took", time.Since(began))
		}
	}
	s.console.Close() // open pages would delay the shutdown
	s.Admin.Stop(ctx)
	s.traces.Stop() //nolint:contextcheck // remaining spans are sent even if there is no time left
	return unsaved
}

// linger waits for settings.drain.delay, in which the node still takes requests.
func (s *Server) linger(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(s.Settings.Drain.Delay):
	}
}

const (
	// cutBefore is the time between Gateway.Cut and the closing of connections.
	cutBefore = 20 * time.Millisecond

	// farewell is the time at the end of a stop that is reserved for settling, saving and notifying other nodes, after all calls
	// have ended.
	farewell = 4 * time.Second
)

// answerOut stops accepting requests and waits for those in progress. It returns early enough to leave time for the rest of the
// stop: the constant farewell, or a third of the whole time if that is less.
func (s *Server) answerOut(ctx context.Context) {
	left := s.Settings.Drain.Within()
	if end, ok := ctx.Deadline(); ok {
		left = time.Until(end)
	}
	left -= min(left/3, farewell)
	ctx, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	soon, now := context.WithTimeout(ctx, left-cutBefore)
	defer now()
	stop := context.AfterFunc(soon, s.cut)
	var under sync.WaitGroup
	for _, d := range s.Front {
		under.Go(func() { d.Stop(ctx) })
	}
	under.Wait()
	stop()
}

// cut ends all calls in progress, and logs their number.
func (s *Server) cut() {
	if calls := s.intake.gate.Stats().Calls; calls > 0 {
		s.log.Warn("cut off calls that were not answered in time", "node", s.Settings.Name, "calls", calls, "help", "increase --drain-timeout to let them finish")
	}
	if s.gateway != nil {
		s.gateway.Cut()
	}
}

// askAfterChanges asks clients to reconnect after a node has joined or come back, until ctx ends. It always returns
// nil.
func (s *Server) askAfterChanges(ctx context.Context) error {
	select {
	case <-s.Node.Ready():
	case <-ctx.Done():
		return nil
	}
	var asking sync.WaitGroup
	asking.Go(func() { _ = s.Host.Asker.Run(ctx) }) // Run returns no errors
	defer asking.Wait()
	for members := s.Node.Follow(0); ; {
		ev, _, err := members.Next(ctx)
		if err != nil {
			return nil // ctx has ended
		}
		if ev.Member != ev.Node && (ev.Kind == cluster.EventJoined || ev.Kind == cluster.EventBack) {
			s.Host.Asker.Changed()
		}
	}
}
