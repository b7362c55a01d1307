package commands

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// drain has the settings for a graceful stop.
type drain struct {
	timeout time.Duration
	delay   time.Duration
	old     time.Duration // the timeout, if it was set by the flag's old name; otherwise the constant unsaid
}

const (
	unsaid       time.Duration = -1
	usualTimeout               = 25 * time.Second
)

// addDrain defines the flags of d.
func addDrain(in cli.Section, d *drain) {
	in.Add("drain-timeout", "drain_timeout", "maximum `TIME` of a graceful stop", cli.Of(&d.timeout, "duration", "25s", cli.Duration(0, time.Hour)))
	in.Add("drain-delay", "drain_delay", "`TIME` at the start of a graceful stop in which the node still takes requests although it is not ready, until load balancers have noticed; a part of --drain-timeout", cli.Of(&d.delay, "duration", "0s", cli.Duration(0, time.Hour)))
	d.old = unsaid
	old := in.Add("stop-wait", "stop_wait", "the same as --drain-timeout, by its old name", cli.Of(&d.old, "duration", "", cli.Duration(0, time.Hour)))
	old.Deprecated, old.Hidden = "say --drain-timeout", true
}

// within returns how long a graceful stop may take.
func (d *drain) within() time.Duration {
	if d.old != unsaid && d.timeout == usualTimeout {
		return d.old
	}
	return d.timeout
}

func (d *drain) check() error {
	if d.delay > 0 && d.delay >= d.within() {
		return cli.Usagef("--drain-delay is %v, want less than --drain-timeout, %v, of which it is a part", d.delay, d.within())
	}
	return nil
}

// leave stops the node gracefully. It reports the node as not ready, and takes requests for a while longer. Then it answers the
// requests in progress while it hands over partitions, and saves the rest. This takes at most settings.drain, or less if ctx ends.
// It returns an error only if saving fails, because other nodes have the partitions that were handed over and replicas of the
// rest.
func (s *server) leave(ctx context.Context) (unsaved error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, s.settings.drain.within())
	defer cancel()
	s.systemd.tell("STOPPING=1")
	close(s.stopping)
	s.linger(ctx)
	close(s.ending)
	handed := make(chan struct{})
	go func() {
		defer close(handed)
		_ = s.node.HandOver(ctx) // Leave will return the same error
	}()
	s.answerOut(ctx)
	if s.gateway != nil {
		if left := s.gateway.Drain(ctx); left > 0 {
			s.log.Warn("stopped before all reservations were settled", "node", s.settings.name, "left", left)
		}
	}
	<-handed
	if ctx.Err() == nil || s.state != nil { // the node must save even if no time is left
		switch err := s.node.Leave(ctx); {
		case errors.Is(err, cluster.ErrNotSaved):
			unsaved = &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("node %s: %w", s.settings.name, err)}
		case err != nil:
			s.log.Warn("left without handing over everything", "node", s.settings.name, "err", err)
		default:
			s.log.Info("left", "node", s.settings.name, "took", time.Since(began))
		}
	}
	s.console.Close() // open pages would delay the shutdown
	s.admin.stop(ctx)
	s.traces.Stop() //nolint:contextcheck // remaining spans are sent even if there is no time left
	return unsaved
}

// linger waits for settings.drain.delay, in which the node still takes requests.
func (s *server) linger(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(s.settings.drain.delay):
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
func (s *server) answerOut(ctx context.Context) {
	left := s.settings.drain.within()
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
	for _, d := range s.front {
		under.Go(func() { d.stop(ctx) })
	}
	under.Wait()
	stop()
}

// cut ends all calls in progress, and logs their number.
func (s *server) cut() {
	if calls := s.intake.gate.Stats().Calls; calls > 0 {
		s.log.Warn("cut off calls that were not answered in time", "node", s.settings.name, "calls", calls, "help", "a longer --drain-timeout waits for them")
	}
	if s.gateway != nil {
		s.gateway.Cut()
	}
}
