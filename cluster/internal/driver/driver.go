// Package driver runs a node's core, which decides which partitions the node holds. It is the only code that reaches the core's
// lock. Other parts pass a function to Step, Inspect or Read. That function must not block, keep the core, or call them again.
package driver

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Driver. All fields are required.
type Config struct {
	Core   core.Config // New sets Tick and Wake
	Peers  *peers.Directory
	Guard  *crash.Guard
	Events *telemetry.Events
	Clock  *clock.Clock
	Log    *slog.Logger

	Commit    func() error // commits the core's journal; called without the lock
	IsGateway func() bool  // reports whether the node is a gateway at the moment; called under the lock
}

// A Driver passes the core the time, the members and the messages of other cores, and sends the core's own messages. It is safe
// for concurrent use.
type Driver struct {
	// OnTakeovers is called when this node has taken over partitions. It must be set before the first Step, and must not block.
	OnTakeovers func(all []core.Takeover, isPause bool)

	config   Config
	outage   Outage
	stepDown stepDown
	decoders sync.Pool     // of *core.Decoder
	woken    chan struct{} // signaled when the core rests but has to tick soon
	ended    atomic.Bool   // the node's Run has returned

	importsUntil atomic.Int64 // the Instant until which partitions that came from other members may have holds

	mu   sync.Mutex
	core *core.Core // guarded by mu, except for its methods that are safe for concurrent use
}

// New makes the core, and returns its Driver.
func New(c Config) (d *Driver, err error) {
	d = &Driver{config: c, woken: make(chan struct{}, 1), stepDown: stepDown{changed: make(chan struct{}, 1)}}
	c.Core.Tick, c.Core.Wake = timing.Tick, func() { wait.Signal(d.woken) }
	d.core, err = core.New(c.Core)
	return d, err
}

func (d *Driver) now() bucket.Instant { return bucket.Instant(d.config.Clock.Now()) }

// Woken returns a channel that is signaled when the core rests but has to tick soon.
func (d *Driver) Woken() <-chan struct{} { return d.woken }

// Stop makes d ignore the replies that arrive from now on.
func (d *Driver) Stop() { d.ended.Store(true) }

// Inspect calls the given function with the locked core. Unlike Step, it sends nothing.
func (d *Driver) Inspect(do func(c *core.Core)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do(d.core)
}

// Read is Inspect for a function with a result.
func Read[T any](d *Driver, get func(c *core.Core) T) (result T) {
	d.Inspect(func(c *core.Core) { result = get(c) })
	return result
}

// Tick does the core's periodic work, and returns the time until the next call. If the node has stalled, it first calls onPause
// under the lock. isAllHeld is true at a holder that knows that each partition has had a holder.
func (d *Driver) Tick(h core.Health, onPause func(now bucket.Instant)) (rest time.Duration, isAllHeld bool) {
	d.Step(func(c *core.Core, now bucket.Instant) {
		if c.IsLate(now) {
			onPause(now)
		}
		c.Tick(now)
		d.stepDown.update(c, now, h)
		d.updateOutage(c, now)
		isAllHeld = !d.config.IsGateway() && c.AllHeld()
		rest = c.Rest(now)
	})
	return rest, isAllHeld
}

// Step calls the given function with the core, and then sends the messages that the core has for others. After a panic in
// the node it does nothing.
func (d *Driver) Step(do func(c *core.Core, now bucket.Instant)) {
	out, moves, takeovers := d.stepLocked(do)
	if len(takeovers) > 0 {
		d.expectImports()
		d.OnTakeovers(takeovers, moves[core.Move{How: core.Promoted}]+moves[core.Move{How: core.Cold}] == 0)
	}
	d.config.Events.AddMoves(moves)
	if lost := moves[core.Move{How: core.Cold}]; lost > 0 {
		d.config.Log.Warn("buckets lost: their holders are gone and no member has a replica", "partition_count", lost)
	}
	for i := range out {
		d.sendMessage(out[i])
	}
}

// stepLocked is the part of Step that holds mu. It records a panic before it unlocks, so that no later step sends
// messages from a core that is half changed.
func (d *Driver) stepLocked(do func(c *core.Core, now bucket.Instant)) ([]core.Out, map[core.Move]int, []core.Takeover) {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.config.Guard.Catch(nil)
	if d.config.Guard.Err() != nil {
		return nil, nil, nil
	}
	now := d.now()
	do(d.core, now)
	if d.outage.IsCertain() && d.core.IsDeciding(now) { // otherwise checks would be rejected until the next tick
		d.updateOutage(d.core, now)
	}
	return d.core.Outbox(), d.core.Moves(), d.core.Takeovers()
}

// sendMessage sends a message of the core, and passes the reply back to the core.
func (d *Driver) sendMessage(o core.Out) {
	var m *peers.Member
	if v := d.config.Peers.View(); v != nil {
		m = v.Member(o.To)
	}
	if m == nil || m.Boot != o.Boot || m.Conn == nil {
		d.OnReply(o, nil)
		return
	}
	a := d.config.Peers.NewAsk(protocol.OpTell)
	a.Body, a.Wait, a.Patience = o.Msg.Append(nil), timing.MessageWait, d.core.Fence
	// Only some messages with parcels wait for the disk, but all share a lane: an heir ignores a refund that was overtaken.
	a.Durable = len(o.Msg.Parts) > 0
	needsCommit := d.config.Core.Journal != nil && o.Msg.NeedsCommit()
	if d.config.Guard.Go(func() {
		if needsCommit {
			_ = d.config.Commit() // a node whose disk fails must still hand off
			m.Conn.Ask(a)
		}
		select {
		case <-a.Finished():
		case <-a.Overdue():
			if !peers.IsFinished(a) {
				d.config.Peers.OnError(m, protocol.ErrPeerSilent)
				<-a.Finished()
			}
		}
		d.OnReply(o, d.ReadReply(m, a))
	}) && !needsCommit {
		m.Conn.Ask(a) // outside the goroutine, so that messages keep their order
	}
}

// OnReply passes r, the reply to o, to the core. r is nil if there was no reply. After Run it does nothing.
func (d *Driver) OnReply(o core.Out, r *core.Reply) {
	if d.ended.Load() {
		return
	}
	d.Step(func(c *core.Core, now bucket.Instant) { c.Done(now, o, r) })
}

// ReadReply returns m's reply to a finished ask, or nil if there is none. It releases the ask.
func (d *Driver) ReadReply(m *peers.Member, a *protocol.Ask) *core.Reply {
	defer d.config.Peers.ReleaseAsk(a)
	if a.Err != nil {
		d.config.Peers.OnError(m, a.Err)
		return nil
	}
	m.OnAnswer()
	if a.Answer.Status != protocol.Decided {
		return nil
	}
	r, err := core.ReadReply(a.Answer.Body)
	if err != nil {
		d.config.Log.Warn("cannot decode a member's response", "peer", m.ID, "err", err)
		return nil
	}
	return r
}

// OnTell passes a message from another node to the core, and answers with the core's reply. It reports whether the sender
// relies on this node's journal: for a request that waits, or to drop its own buckets.
func (d *Driver) OnTell(from ring.Member, a *protocol.Ask) (isAwaited, isMoved bool) {
	decoder, ok := d.decoders.Get().(*core.Decoder)
	if !ok {
		decoder = new(core.Decoder)
	}
	defer d.decoders.Put(decoder)
	msg, err := decoder.ReadMessage(a.Body)
	if err != nil {
		a.Answer.Status, a.Answer.Reason = protocol.Invalid, err.Error()
		return false, false
	}
	if msg.Kind == core.Handoff {
		d.expectImports()
	}
	d.Step(func(c *core.Core, now bucket.Instant) {
		r := c.Tell(now, from, msg)
		a.Answer.Status, a.Answer.Holder, a.Answer.Body = protocol.Decided, d.core.Self, r.Append(nil)
	})
	return msg.IsAwaited(), msg.HasCopies()
}

// expectImports records that this node is about to decide on partitions that another member has held.
func (d *Driver) expectImports() { d.importsUntil.Store(int64(d.now()) + int64(bucket.HoldFor)) }

// MayHaveImportedHolds reports whether partitions that came from other members may still have holds.
func (d *Driver) MayHaveImportedHolds(now bucket.Instant) bool {
	return int64(now) < d.importsUntil.Load()
}
