package launch

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// A Log collects the output of a process, in lines. It is an io.Writer and safe for concurrent use. It keeps the last
// lines: see Command.Keep.
type Log struct {
	keep int

	mu      sync.Mutex
	dropped int           // number of lines that are not kept; guarded by mu
	state   State         // guarded by mu
	lines   []string      // complete lines; guarded by mu
	rest    []byte        // incomplete last line; guarded by mu
	ended   bool          // the process has ended; guarded by mu
	changed chan struct{} // closed and replaced when one of the fields above changes; guarded by mu
}

// maxLine is the length at which an incomplete line counts as complete.
const maxLine = 1 << 20

// newLog returns an empty log that keeps the given number of lines.
func newLog(keep int) *Log { return &Log{keep: keep, changed: make(chan struct{})} }

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rest = append(l.rest, p...)
	for {
		line, rest, ok := bytes.Cut(l.rest, []byte("\n"))
		if !ok && len(line) < maxLine {
			break
		}
		l.add(string(line))
		l.rest = rest
	}
	l.wake()
	return len(p), nil
}

// add adds a line. l.mu must be held.
func (l *Log) add(line string) {
	l.state.observe(line)
	if l.lines = append(l.lines, line); len(l.lines) > l.keep {
		l.lines, l.dropped = l.lines[1:], l.dropped+1
	}
}

// end marks the end of the output.
func (l *Log) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.rest) > 0 {
		l.add(string(l.rest))
		l.rest = nil
	}
	l.ended = true
	l.wake()
}

// wake wakes all waiting goroutines. l.mu must be held.
func (l *Log) wake() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Lines returns the complete lines that are kept.
func (l *Log) Lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines[:len(l.lines):len(l.lines)]
}

// String returns the lines that are kept.
func (l *Log) String() string { return strings.Join(l.Lines(), "\n") }

// Tail returns the last n lines and an incomplete one, as the end of an error message.
func (l *Log) Tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines)+len(l.rest) == 0 {
		return "no output"
	}
	return strings.Join(slices.Concat([]string{"output:"}, l.lines[max(0, len(l.lines)-n):], []string{string(l.rest)}), "\n")
}

// State returns what the log shows so far.
func (l *Log) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// Find waits for a line for which match returns true, and returns it. It passes each line to match once, in order, and
// skips lines that are not kept. It returns an error if the log or ctx ends first.
func (l *Log) Find(ctx context.Context, match func(line string) bool) (string, error) {
	line, _, err := l.FindFrom(ctx, 0, match)
	return line, err
}

// FindFrom is like Find, but begins at the line with the number at, counted from 0. It also returns the number of the next
// line that it has not passed to match.
func (l *Log) FindFrom(ctx context.Context, at int, match func(line string) bool) (line string, next int, err error) {
	for {
		l.mu.Lock()
		lines, dropped, ended, changed := l.lines, l.dropped, l.ended, l.changed
		l.mu.Unlock()
		for at = max(at, dropped); at < dropped+len(lines); at++ {
			if line := lines[at-dropped]; match(line) {
				return line, at + 1, nil
			}
		}
		if ended {
			return "", at, fmt.Errorf("log ended after %d lines", at)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", at, fmt.Errorf("%d lines so far: %w", at, ctx.Err())
		}
	}
}
