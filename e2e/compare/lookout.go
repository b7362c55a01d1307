package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/noriahq/noria/e2e/internal/launch"
)

// A lookout is a process that detects when a processor is not available to user code. It has a real-time thread on each
// processor, which wakes up every lookoutPeriod. If a thread runs late, no normal thread could have run there: the
// kernel was busy, or the processor belongs to a virtual machine and its host used it for something else. So time lost
// in this way can be distinguished from time that the measured process lost by itself.
type lookout struct {
	process *launch.Process // closing its input makes it print its result and end
	out     bytes.Buffer
}

// lookoutCommand is the first argument that makes this program a lookout.
const lookoutCommand = "lookout"

const (
	lookoutPeriod = 200 * time.Microsecond
	lookoutLate   = 50 * time.Microsecond // shorter delays are ignored
	lookoutMost   = 1 << 18               // largest number of delays for each processor
)

// A span is a span of time, in nanoseconds of the machine's monotonic clock.
type span struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// watchOut starts a lookout, and returns when it is ready. It returns an error if the system does not support or allow
// it.
func watchOut(ctx context.Context) (*lookout, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	ready, stderr, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer ready.Close()
	defer context.AfterFunc(ctx, func() { _ = ready.Close() })() // ends the reading
	l := &lookout{}
	l.process, err = launch.Start(launch.Command{Path: self, Args: []string{lookoutCommand}, Input: true, Stdout: &l.out, Stderr: stderr})
	_ = stderr.Close() // the process has its own copy
	if err != nil {
		return nil, err
	}
	said, err := io.ReadAll(ready) // the process closes its standard error when it is ready
	if len(said) > 0 {
		err = fmt.Errorf("lookout: %s", bytes.TrimSpace(said))
	}
	if err != nil {
		l.process.Kill()
		return nil, err
	}
	return l, nil
}

// stop ends the lookout. It returns the times when some processor was not available, in order and without overlaps.
func (l *lookout) stop() ([]span, error) {
	if err := l.process.Stdin.Close(); err != nil {
		return nil, err
	}
	<-l.process.Ended() // if it has failed, its output is not valid
	var late []span
	if err := json.Unmarshal(l.out.Bytes(), &late); err != nil {
		return nil, err
	}
	return mergeSpans(late), nil
}

// mergeSpans returns the union of the given spans, in order.
func mergeSpans(late []span) (all []span) {
	slices.SortFunc(late, func(a, b span) int { return int(a.From - b.From) })
	for _, s := range late {
		if last := len(all) - 1; last >= 0 && s.From <= all[last].To {
			all[last].To = max(all[last].To, s.To)
			continue
		}
		all = append(all, s)
	}
	return all
}

// within returns how many nanoseconds of s the given spans cover. They must be a result of mergeSpans.
func (s span) within(late []span) (sum int64) {
	first, _ := slices.BinarySearchFunc(late, s.From, func(l span, from int64) int { return int(l.To - from) })
	for _, l := range late[first:] {
		if l.From >= s.To {
			break
		}
		sum += min(s.To, l.To) - max(s.From, l.From)
	}
	return sum
}
