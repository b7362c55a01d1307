// Package peers keeps a node's view of the members: the ring, a connection to each member, and which members are silent. It sends
// nothing itself, and takes no lock of another part.
package peers

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/pairs"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Directory. All fields are required, and the callbacks must not block.
type Config struct {
	Self      ring.Member
	Ring      ring.Params
	Transport protocol.Transport
	Now       func() bucket.Instant

	OnConnect func(*gossip.Member)        // a member has got a connection
	OnError   func(*gossip.Member, error) // a member did not answer
	OnAnswer  func(*gossip.Member)        // a silent member has answered
}

// A Directory builds views and publishes the current one. It is safe for concurrent use.
type Directory struct {
	config         Config
	view, followed atomic.Pointer[View]
	silence        atomic.Int64
	waiters        Waiters
	asks           sync.Pool // of *protocol.Ask

	ring, heirRing *ring.Builder // only NewView uses them
}

// New returns a Directory without a view. It fails if c.Ring is invalid.
func New(c Config) (d *Directory, err error) {
	d = &Directory{config: c}
	d.asks.New = func() any { return protocol.NewAsk() }
	if d.ring, err = ring.NewBuilder(c.Ring); err != nil {
		return nil, err
	}
	if d.heirRing, err = ring.NewBuilder(c.Ring); err != nil {
		return nil, err
	}
	return d, nil
}

// View returns the current view. It is nil until the node has joined, and after it has stopped.
func (d *Directory) View() *View { return d.view.Load() }

// SetView publishes v, which may be nil.
func (d *Directory) SetView(v *View) { d.view.Store(v) }

// Followed returns the last view that the core has got, or nil before the first.
func (d *Directory) Followed() *View { return d.followed.Load() }

// SetFollowed records that the core has got v.
func (d *Directory) SetFollowed(v *View) { d.followed.Store(v) }

// LastSilence returns the last Instant at which a member did not answer.
func (d *Directory) LastSilence() bucket.Instant { return bucket.Instant(d.silence.Load()) }

// Waiters returns the requests that wait for a holder.
func (d *Directory) Waiters() *Waiters { return &d.waiters }

// OnError records that m did not answer because of err.
func (d *Directory) OnError(m *Member, err error) {
	now := d.config.Now()
	if v := d.View(); v != nil && !m.IsSilent() {
		m.lostIn.Store(v.Table)
	}
	m.lost.CompareAndSwap(0, int64(now)+1)
	d.silence.Store(int64(now))
	d.config.OnError(&m.Member, err)
}

// IsSlow reports whether the transport has evidence that the member id is busy rather than unreachable.
func (d *Directory) IsSlow(id ring.Member) bool {
	v := d.View()
	if v == nil || v.Member(id) == nil {
		return false
	}
	conn, ok := v.Member(id).Conn.(interface {
		IsSlow(minSilence, maxSilence time.Duration) bool
	})
	return ok && conn.IsSlow(timing.LinkDelay, timing.MaxLinkDelay)
}

// NewView returns a view of the given members, which are sorted by ID. Those that are also in the old view keep their connections.
// The argument down is the holder that has stepped down, or "".
//
// Building the ring takes milliseconds to seconds. NewView holds no lock, so checks and heartbeats use the old view meanwhile.
// Only one goroutine may call it.
func (d *Directory) NewView(old *View, all []gossip.Member, down ring.Member) (*View, error) {
	seats := withoutSeat(roles.Seats(all), down)
	table, err := d.ring.SeatedTable(seats)
	if err != nil {
		return nil, fmt.Errorf("ring of %d members: %w", len(seats), err)
	}
	v := &View{Table: table, seats: seats, Down: down, Self: -1, Since: d.config.Now()}
	v.Members, v.Gossiped = make([]*Member, 0, len(all)), make([]gossip.Member, 0, len(all))
	for was, is := range pairs.ByID(old.Gossiped, all) {
		switch {
		case is < 0:
		case was < 0:
			v.Add(d.connectMember(nil, &all[is]), &all[is])
		case old.Gossiped[was] != all[is]:
			v.Add(d.connectMember(old.Members[was], &all[is]), &all[is])
		default:
			v.Add(old.Members[was], &all[is])
		}
	}
	if v.Self = v.Index(d.config.Self); v.Self < 0 {
		return nil, fmt.Errorf("%w: this node is not a member of its own set", members.ErrMismatch)
	}
	if heirs := v.heirSeats(v.Members[v.Self]); len(heirs) > 0 {
		if v.Heirs, err = d.heirRing.SeatedTable(heirs); err != nil {
			return nil, fmt.Errorf("ring of this node's heirs: %w", err)
		}
	}
	return v, nil
}

// connectMember returns the member for a description from gossip. The argument was is the member of that ID in the old view, or
// nil. Its connection is reused if it leads to the same run.
func (d *Directory) connectMember(was *Member, is *gossip.Member) *Member {
	made := &Member{Member: *is, directory: d}
	if was != nil && was.Boot == is.Boot && was.Member.Peer == is.Peer {
		made.Conn = was.Conn
		if l, ok := made.Conn.(interface{ Leaving() }); ok && is.Draining {
			l.Leaving()
		}
		made.lostIn.Store(was.lostIn.Load())
		made.lost.Store(was.lost.Load())
		made.backFrom.Store(was.backFrom.Load())
	} else if is.ID != d.config.Self {
		made.Conn = d.config.Transport.Peer(is.ID, is.Peer)
		d.config.OnConnect(is)
	}
	return made
}

// NewAsk returns an empty Ask.
func (d *Directory) NewAsk(op protocol.Op) *protocol.Ask {
	a := d.asks.Get().(*protocol.Ask)
	protocol.Clear(a, op)
	return a
}

// ReleaseAsk returns an ask to the pool of NewAsk. The ask must be done, and nothing may use it any more.
func (d *Directory) ReleaseAsk(a *protocol.Ask) {
	clear(a.Checks)
	d.asks.Put(a)
}

// IsFinished takes the value of q.Finished if there is one, and reports whether there was.
func IsFinished(q *protocol.Ask) bool {
	select {
	case <-q.Finished():
		return true
	default:
		return false
	}
}

// Waiters are the requests that pause between two asks.
type Waiters struct {
	Count       atomic.Int64
	NextWarning atomic.Int64
	woken       atomic.Pointer[chan struct{}] // nil if no request waits for it
}

// Next returns a channel that the next call of Wake closes.
func (w *Waiters) Next() <-chan struct{} {
	for {
		if c := w.woken.Load(); c != nil {
			return *c
		}
		c := make(chan struct{})
		w.woken.CompareAndSwap(nil, &c)
	}
}

// Wake ends all pauses, because a holder may have come back or have been replaced.
func (w *Waiters) Wake() {
	if c := w.woken.Swap(nil); c != nil {
		close(*c)
	}
}
