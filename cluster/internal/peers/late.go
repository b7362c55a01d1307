package peers

import (
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
)

// A peer request is late (protocol.Request.Overdue) when its first timeouts have expired, but the
// transport still waits for the response.

// IsSlow reports whether a late request used up slowWait (Request.MaxWait), which means that its peer
// showed signs of life. The margin allows for coarse clocks.
func IsSlow(waited, slowWait time.Duration) bool { return waited >= slowWait-slowWait/8 }

// SyncLag returns how long the network alone may delay a sync check at m: nine round trips, and at
// most a second. Such a check may wait for a new stream and for earlier batches, both on its way to
// m and from there to the heir.
func (m *Member) SyncLag() time.Duration { return min(3*m.lag(), time.Second) }

// lag returns three round trips to m, or 0 if the transport does not measure them.
func (m *Member) lag() time.Duration {
	if p, ok := m.Conn.(interface{ Lag() time.Duration }); ok {
		return p.Lag()
	}
	return 0
}

// AwaitLate reports whether req finished; otherwise the transport still owns it. Once req is late, it
// calls onLate, then polls isWanted every timing.MaxReplicaPause. It gives up when that is false,
// or the optional stop closes.
func AwaitLate(stop <-chan struct{}, req *protocol.Request, onLate func(), isWanted func() bool) bool {
	select {
	case <-req.Finished():
		return true
	case <-stop:
		return false
	case <-req.Overdue():
	}
	if IsFinished(req) {
		return true
	}
	for onLate(); isWanted(); {
		select {
		case <-req.Finished():
			return true
		case <-stop:
			return false
		case <-time.After(timing.MaxReplicaPause):
		}
	}
	return false
}
