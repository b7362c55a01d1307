package gateway

import (
	"testing"
	"time"
)

// A pausing upstream pauses before each piece.
type pausing struct {
	pause  func()
	closed bool
}

// Read implements io.Reader.
func (p *pausing) Read(b []byte) (int, error) {
	p.pause()
	return len(b), nil
}

// Close implements io.Closer.
func (p *pausing) Close() error {
	p.closed = true
	return nil
}

// An upstream may be silent for the route's idle_timeout before each piece. If it is silent for longer, it is closed within
// two more checks.
func TestSilentUpstream(t *testing.T) {
	const idle = 5 * time.Second
	up := &pausing{}
	p := &pauses{upstream: up, idle: idle}
	s := &stalls{open: map[*pauses]struct{}{p: {}}}
	now := time.Now()
	lookFor := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			now = now.Add(stallEvery)
			s.checkAll(now)
		}
	}
	lookFor(time.Hour)
	if up.closed {
		t.Error("the upstream was closed before anybody read from it")
	}
	up.pause = func() { lookFor(idle) }
	for range 3 {
		if _, err := p.readPiece(up, make([]byte, 1)); err != nil || up.closed {
			t.Fatalf("read after %v: error %v, upstream closed: %v", idle, err, up.closed)
		}
	}
	up.pause = func() { lookFor(idle + 2*stallEvery) }
	_, _ = p.readPiece(up, make([]byte, 1))
	if !up.closed {
		t.Errorf("the upstream was not closed within %v", idle+2*stallEvery)
	}
}
