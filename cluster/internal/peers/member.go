package peers

import (
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A Member is a node that this one can ask. The value stays in use while that node keeps its boot and addresses.
type Member struct {
	gossip.Member
	Conn      protocol.Peer // nil for this node itself
	directory *Directory
	Abandoned atomic.Int64 // counts the takes that shares have admitted and that the member may still answer
	backFrom  atomic.Int64 // the Instant at which the member's last silence began; set when it answers again
	lost      atomic.Int64 // the Instant since which the member has not answered, plus 1; 0 while it answers

	lostIn atomic.Pointer[ring.Table] // the ring at the time at which the member fell silent
}

// IsHealthyPeer reports whether m is another node that has answered its last ask. m may be nil.
func (m *Member) IsHealthyPeer() bool { return m != nil && m.Conn != nil && !m.IsSilent() }

// OnAnswer records that m answered.
func (m *Member) OnAnswer() {
	if !m.IsSilent() {
		return
	}
	if since := m.lost.Swap(0); since != 0 {
		m.backFrom.Store(since - 1)
		m.directory.config.OnAnswer(&m.Member)
		m.directory.waiters.Wake()
	}
}

// LostSince returns the Instant since which m has not answered. If m answers, it returns now.
func (m *Member) LostSince(now bucket.Instant) bucket.Instant {
	if at := m.lost.Load(); at != 0 {
		return bucket.Instant(at - 1)
	}
	return now
}

// IsSilent reports whether m has not answered its last ask.
func (m *Member) IsSilent() bool { return m.lost.Load() != 0 }

// BackFrom returns the Instant at which the last silence began that m has ended.
func (m *Member) BackFrom() bucket.Instant { return bucket.Instant(m.backFrom.Load()) }

// LostIn returns the ring at the time at which m last fell silent, or nil.
func (m *Member) LostIn() *ring.Table { return m.lostIn.Load() }
