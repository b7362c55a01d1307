package gateway

import (
	"testing"
	"time"
)

type pausingUpstream struct {
	pause  func()
	closed bool
}

func (p *pausingUpstream) Read(b []byte) (int, error) {
	p.pause()
	return len(b), nil
}

func (p *pausingUpstream) Close() error {
	p.closed = true
	return nil
}

// An upstream that exceeds idle_timeout is closed within two checks.
func TestSilentUpstream(t *testing.T) {
	const idle = 5 * time.Second
	up := &pausingUpstream{}
	p := &progress{upstream: up, idle: idle}
	s := &stallMonitor{open: map[*progress]struct{}{p: {}}}
	now := time.Now()
	pollFor := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			now = now.Add(stallCheckInterval)
			s.checkAll(now)
		}
	}
	pollFor(time.Hour)
	if up.closed {
		t.Error("the upstream was closed before anybody read from it")
	}
	up.pause = func() { pollFor(idle) }
	for range 3 {
		if _, err := p.readChunk(up, make([]byte, 1)); err != nil || up.closed {
			t.Fatalf("read after %v: error %v, upstream closed: %v", idle, err, up.closed)
		}
	}
	up.pause = func() { pollFor(idle + 2*stallCheckInterval) }
	_, _ = p.readChunk(up, make([]byte, 1))
	if !up.closed {
		t.Errorf("the upstream was not closed within %v", idle+2*stallCheckInterval)
	}
}
