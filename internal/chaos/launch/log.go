package launch

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// A Log keeps the last Command.Keep lines of a process's output. It is safe for concurrent use.
type Log struct {
	keep int

	mu      sync.Mutex
	dropped int           // number of lines that are not kept; guarded by mu
	state   State         // guarded by mu
	lines   []string      // complete lines; guarded by mu
	rest    []byte        // incomplete last line; guarded by mu
	ended   bool          // the process has ended; guarded by mu
	changed chan struct{} // closed and replaced on each change; guarded by mu
}

// maxLine is the length at which an incomplete line counts as complete.
const maxLine = 1 << 20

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
	return slices.Clip(l.lines)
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

// Find waits for a matching line, passing each retained line to match once, in order. It fails if
// the log or ctx ends first.
func (l *Log) Find(ctx context.Context, match func(line string) bool) (string, error) {
	line, _, err := l.FindFrom(ctx, 0, match)
	return line, err
}

// FindFrom is Find from the zero-based line at. next is where to continue.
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
