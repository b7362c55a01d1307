//go:build !purego

package stream

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

var errSilent = errors.New("the peer does not respond to pings")

// watch pings a peer that is silent, and finds out whether it is still there.
type watch struct {
	mu    sync.Mutex
	timer *time.Timer // guarded by mu; nil before start and after stop
	asked bool        // guarded by mu; a ping is unanswered
}

func (w *watch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}

// startWatch starts the periodic checks for a silent peer.
func (c *Conn) startWatch() {
	c.watch.mu.Lock()
	defer c.watch.mu.Unlock()
	c.watch.timer = time.AfterFunc(c.config.Idle, func() {
		if c.isLost() {
			c.Abort(errSilent)
		}
	})
}

// Nudge sends a few bytes that the peer acknowledges. It does not block.
//
// It helps when the last packet of either end was lost: TCP detects the loss by later packets, and then retransmits after a
// round trip. Without later packets it retransmits after 200 ms.
func (c *Conn) Nudge() {
	// Empty settings are acknowledged like a ping, but gRPC's server closes connections that send many pings. An error means
	// that many frames are pending, so nothing more is needed.
	_ = c.reply(func(f *http2.Framer) error { return f.WriteSettings() })
}

// isLost reports whether the peer has left a ping unanswered for Config.Wait. Otherwise it schedules the next check.
func (c *Conn) isLost() bool {
	c.watch.mu.Lock()
	defer c.watch.mu.Unlock()
	heard, asked := c.heard.Swap(false), c.watch.asked
	switch {
	case c.watch.timer == nil:
		return false
	case heard:
		c.watch.asked = false
		c.watch.timer.Reset(c.config.Idle)
	case asked:
		return true
	default:
		c.watch.asked = true
		c.Nudge() // if this fails, the next check finds the peer lost
		c.watch.timer.Reset(c.config.Wait)
	}
	return false
}
