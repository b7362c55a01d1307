package peers

import (
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
)

// IsSlow reports whether an ask that became late after the given time has used up its Most. Then its member has shown signs of life
// meanwhile. The margin is for transports with a coarse clock.
func IsSlow(waited, most time.Duration) bool { return waited >= most-most/8 }

// SyncLag returns how long the network alone may delay a sync check at m: nine round trips, and at most a second. Such a check may
// wait for a new stream and for earlier batches, both on its way to m and from there to the heir.
func (m *Member) SyncLag() time.Duration {
	if p, ok := m.Conn.(interface{ Lag() time.Duration }); ok {
		return min(3*p.Lag(), time.Second) // a Lag is three round trips
	}
	return 0
}

// AwaitLate waits for a, and reports whether it is finished. Otherwise it still belongs to the transport. If the ask is late,
// AwaitLate calls onLate once, and then isWanted every timing.MaxReplicaPause. It gives up when that returns false, or when stop,
// which may be nil, is closed.
func AwaitLate(stop <-chan struct{}, a *protocol.Ask, onLate func(), isWanted func() bool) bool {
	select {
	case <-a.Finished():
		return true
	case <-stop:
		return false
	case <-a.Overdue():
	}
	if IsFinished(a) {
		return true
	}
	for onLate(); isWanted(); {
		select {
		case <-a.Finished():
			return true
		case <-stop:
			return false
		case <-time.After(timing.MaxReplicaPause):
		}
	}
	return false
}
