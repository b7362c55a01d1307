package cluster

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A driver runs the node's core, which decides which partitions the node holds. The driver passes the core the time, the members
// and the messages of other cores, and sends the core's own messages.
type driver struct {
	self
	store     *bucket.Store // has the buckets of the keys that this node holds
	replicas  *bucket.Store // has replicas of buckets that other nodes hold
	events    *telemetry.Events
	outage    outage
	journal   journal
	voterFile voterFile
	stepDown  stepDown
	unknown   atomic.Pointer[unknownCount]
	waiters   waiters
	fullStore fullStore
	decoders  sync.Pool // of *core.Decoder

	view     atomic.Pointer[view] // the members; nil until the node has joined, and after Run
	followed atomic.Pointer[view] // the last view that the core has got; nil before the first

	coreMu  sync.Mutex
	core    *core.Core     // guarded by coreMu, except for its methods that are safe for concurrent use
	woken   chan struct{}  // signaled when the core rests but has to tick soon
	spawned sync.WaitGroup // counts spawn's goroutines; spawn adds to it under coreMu, unless d.closing is set
	closing bool           // Run is ending and waits for spawn's goroutines; guarded by coreMu

	detector *members.Detector
	silence  atomic.Int64 // the last Instant at which a member did not answer

	importsUntil atomic.Int64 // the Instant until which partitions that came from other members may have holds

	chargeNow chan struct{} // signaled when a silent holder answers again, or a new one asks for its charges

	onTakeovers func(all []core.Takeover, isPause bool) // is called when this node has taken over partitions; it must not block
	ended       atomic.Bool                             // Run has returned

	panicked atomic.Pointer[panicError] // the first panic in the node; nil if there was none
	crashed  chan struct{}              // closed after that panic
}

const (
	// messageWait is how long the core of another node may take to answer before it counts as silent. A later answer still counts
	// within Config.Fence. So a fleet that is short of processor time keeps its majority, and repeats no messages.
	messageWait = 500 * time.Millisecond

	// coreTick is how often the core ticks while it has work. A change waits at most that long before it is sent to the heir.
	coreTick = 20 * time.Millisecond
)

// openCore makes the stores and the core. isSaving is true if the node saves its buckets.
func (d *driver) openCore(partitions int, isSaving bool) error {
	c := d.config
	newStore := func(maxKeys, limitKeys int) (*bucket.Store, error) {
		store, err := bucket.NewStore(bucket.StoreConfig{
			Partitions: partitions, MaxKeys: maxKeys, LimitKeys: limitKeys, MaxReservations: c.MaxReservations, Epoch: d.base,
			OnQuotaDropped: d.fullStore.dropped.add, OnQuotaRefused: d.fullStore.refused.add,
		})
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
		return store, nil
	}
	var err error
	if d.store, err = newStore(c.MaxKeys, c.LimitKeys); err != nil {
		return err
	}
	// While heirs change, or if failure domains are uneven, a node is the heir of two holders.
	maxKeys, _ := d.store.Most()
	if d.replicas, err = newStore(2*min(maxKeys, math.MaxInt/2), 0); err != nil {
		return err
	}
	d.woken, d.stepDown.changed = make(chan struct{}, 1), make(chan struct{}, 1)
	config := core.Config{
		Self: d.name, Boot: d.boot, Gateway: d.isGateway(), Store: d.store, Replicas: d.replicas, Partitions: partitions, Tick: coreTick,
		Founder: !c.hasSeeds() || c.Alone, Fence: c.Fence, Forget: c.ForgetAfter, Pace: c.MoveRate,
		Wake: func() { signal(d.woken) }, AwaitCharges: true, Encodes: true, Pause: c.PeerWait,
	}
	if isSaving {
		config.Epoch, config.Journal = d.base, d.journal.record
		config.Voters, config.SaveVoters = d.voterFile.open(c.State, d.log), d.voterFile.save
		config.NewSaved = func() *bucket.Store {
			saved, _ := newStore(3*min(maxKeys, math.MaxInt/3), 0) // for buckets and replicas; the other stores have shown that it cannot fail
			return saved
		}
		config.Saved = config.NewSaved()
	}
	d.core, err = core.New(config)
	return err
}

// signal sends on the channel without blocking. It does nothing if a signal is already pending.
func signal(to chan struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}

// spawn runs f in a goroutine that Run waits for. It returns false, and does not run f, once Run ends.
func (d *driver) spawn(f func()) bool {
	d.coreMu.Lock()
	defer d.coreMu.Unlock()
	if !d.closing {
		d.spawned.Go(func() {
			defer d.catch(nil)
			f()
		})
	}
	return !d.closing
}

// isClosing reports whether Run is ending, and waits for spawn's goroutines.
func (d *driver) isClosing() bool { return withCore(d, func(*core.Core) bool { return d.closing }) }

// awaitSpawned stops spawn from starting goroutines, and waits for those that it has started.
func (d *driver) awaitSpawned() {
	d.coreMu.Lock()
	d.closing = true
	d.coreMu.Unlock()
	d.spawned.Wait()
}

// stepCore calls the given function with the core, and then sends the messages that the core has for others. After a panic in
// the node it does nothing.
func (d *driver) stepCore(do func(c *core.Core, now bucket.Instant)) {
	out, moves, takeovers := d.stepLocked(do)
	if len(takeovers) > 0 {
		d.expectImports()
		d.onTakeovers(takeovers, moves[core.Move{How: core.Promoted}]+moves[core.Move{How: core.Cold}] == 0)
	}
	d.events.AddMoves(moves)
	if lost := moves[core.Move{How: core.Cold}]; lost > 0 {
		d.log.Warn("buckets are lost: their holders are gone and no member has a replica", "partition_count", lost)
	}
	for i := range out {
		d.sendMessage(out[i])
	}
}

// stepLocked is the part of stepCore that holds coreMu. It records a panic before it unlocks, so that no later step sends
// messages from a core that is half changed.
func (d *driver) stepLocked(do func(c *core.Core, now bucket.Instant)) ([]core.Out, map[core.Move]int, []core.Takeover) {
	d.coreMu.Lock()
	defer d.coreMu.Unlock()
	defer d.catch(nil)
	if d.panicked.Load() != nil {
		return nil, nil, nil
	}
	now := d.now()
	do(d.core, now)
	if d.outage.isCertain.Load() && d.core.IsDeciding(now) { // otherwise checks would be rejected until the next tick
		d.updateOutage(d.core, now)
	}
	return d.core.Outbox(), d.core.Moves(), d.core.Takeovers()
}

// sendMessage sends a message of the core, and passes the reply back to the core.
func (d *driver) sendMessage(o core.Out) {
	var m *member
	if v := d.view.Load(); v != nil {
		m = v.member(o.To)
	}
	if m == nil || m.Boot != o.Boot || m.peer == nil {
		d.onReply(o, nil)
		return
	}
	a := d.newAsk(OpTell)
	a.Body, a.Wait, a.Patience = o.Msg.Append(nil), messageWait, d.core.Fence
	if d.spawn(func() {
		select {
		case <-a.Finished():
		case <-a.Overdue():
			if !isFinished(a) {
				d.onPeerError(m, ErrPeerSilent)
				<-a.Finished()
			}
		}
		d.onReply(o, d.readReply(m, a))
	}) {
		m.peer.Ask(a) // outside the goroutine, so that messages keep their order
	}
}

// onReply passes r, the reply to o, to the core. r is nil if there was no reply. After Run it does nothing.
func (d *driver) onReply(o core.Out, r *core.Reply) {
	if d.ended.Load() {
		return
	}
	d.stepCore(func(c *core.Core, now bucket.Instant) { c.Done(now, o, r) })
}

// readReply returns m's reply to a finished ask, or nil if there is none. It releases the ask.
func (d *driver) readReply(m *member, a *Ask) *core.Reply {
	defer d.releaseAsk(a)
	if a.Err != nil {
		d.onPeerError(m, a.Err)
		return nil
	}
	m.onAnswer()
	if a.Answer.Status != Decided {
		return nil
	}
	r, err := core.ReadReply(a.Answer.Body)
	if err != nil {
		d.log.Warn("a member's reply cannot be read", "peer", m.ID, "err", err)
		return nil
	}
	return r
}

// onTell passes a message from another node to the core, and answers with the core's reply. It reports whether the sender
// relies on this node's journal: for a request that waits, or to drop its own buckets.
func (d *driver) onTell(from ring.Member, a *Ask) (isAwaited, isMoved bool) {
	decoder, ok := d.decoders.Get().(*core.Decoder)
	if !ok {
		decoder = new(core.Decoder)
	}
	defer d.decoders.Put(decoder)
	msg, err := decoder.ReadMessage(a.Body)
	if err != nil {
		a.Answer.Status, a.Answer.Reason = Invalid, err.Error()
		return false, false
	}
	if msg.Kind == core.Handoff {
		d.expectImports()
	}
	d.stepCore(func(c *core.Core, now bucket.Instant) {
		r := c.Tell(now, from, msg)
		a.Answer.Status, a.Answer.Holder, a.Answer.Body = Decided, d.name, r.Append(nil)
	})
	return msg.IsAwaited(), msg.HasCopies()
}

// expectImports records that this node is about to decide on partitions that another member has held.
func (d *driver) expectImports() { d.importsUntil.Store(int64(d.now()) + int64(bucket.HoldFor)) }

// onPeerError records that m did not answer because of err. d.detector finds out whether its process has exited, or the link
// is broken.
func (d *driver) onPeerError(m *member, err error) {
	now := d.now()
	if v := d.view.Load(); v != nil && m.lost.Load() == 0 {
		m.lostIn.Store(v.table)
	}
	m.lost.CompareAndSwap(0, int64(now)+1)
	d.silence.Store(int64(now))
	d.core.Stir() // the next tick finds out whether this is an outage
	d.detector.OnError(&m.Member, err)
}

// withCore calls the given function under coreMu, and returns its result.
func withCore[T any](d *driver, get func(c *core.Core) T) T {
	d.coreMu.Lock()
	defer d.coreMu.Unlock()
	return get(d.core)
}

// missingRuns returns the members that disappeared without leaving, and still count for the majority.
func (d *driver) missingRuns() []core.Run {
	return withCore(d, func(c *core.Core) []core.Run { return c.Absent(d.now()) })
}

// lastKnownTokens returns how many tokens the quota or window of req has left. This node knows that only if it was the last
// holder or has that holder's replica. Otherwise lastKnownTokens returns 0.
func (d *driver) lastKnownTokens(now bucket.Instant, p ring.Partition, req *bucket.Request) int64 {
	d.coreMu.Lock()
	defer d.coreMu.Unlock()
	store := d.core.LastCopy(p)
	if store == nil {
		return 0
	}
	hasSamePeriod := func(l bucket.Limit) bool {
		l.Burst = req.Limit.Burst
		return l == req.Limit
	}
	state, ok := store.State(now, int(p), req.Key)
	if ok && !hasSamePeriod(state.Limit) {
		return 0
	}
	for _, parked := range store.Parked(now, int(p), req.Key) {
		if hasSamePeriod(parked.Limit) {
			state.Debt = max(state.Debt, parked.Debt)
		}
	}
	return max(req.Limit.Burst-state.Debt, 0) // a token of a quota or a window is one unit of debt
}

// lostSince returns the Instant since which p has had no holder that answers this node. It returns now if the holder answers, or
// if this node has not noticed a loss.
func (d *driver) lostSince(now bucket.Instant, p ring.Partition) bucket.Instant {
	if start, ok := d.outage.start(); ok {
		return min(now, start)
	}
	holder, _ := d.core.Route(p)
	v := d.view.Load()
	if v == nil || v.member(holder) == nil {
		return now
	}
	m := v.member(holder)
	since := m.lostSince(now)
	if was := m.lostIn.Load(); was != nil && was.Target(p) != m.ID { // another member may have decided on p until the ring changed
		since = max(since, v.since)
	}
	return min(now, since)
}

// holderOf returns the member that this node believes to hold p, or nil if it knows none.
func (d *driver) holderOf(p ring.Partition) *member {
	v := d.view.Load()
	if v == nil {
		return nil
	}
	holder, _ := d.core.Route(p)
	return v.member(holder)
}

// answersFor reports whether this node knows the holder of p, and that holder answered this node's last ask.
func (d *driver) answersFor(p ring.Partition) bool {
	m := d.holderOf(p)
	return m != nil && m.lost.Load() == 0
}

// holderIndex returns the index in v of the member that this node believes to hold p. If it knows no holder, it returns its own
// index.
func (d *driver) holderIndex(v *view, p ring.Partition) int {
	holder, _ := d.core.Route(p)
	if i := v.index(holder); i >= 0 {
		return i
	}
	return v.self
}

// isTooEarly reports whether dec denies a key of p only because this node is starting and no member has held p yet. In that case
// no token of the key has been taken, so the caller gets ErrNotReady instead of a denial.
func (d *driver) isTooEarly(p ring.Partition, dec *bucket.Decision) bool {
	if dec.Allowed || d.config.Role == RoleGateway || d.hasServed() { // a gateway without holders follows the limits' rules
		return false
	}
	_, term := d.core.Route(p)
	return term == 0
}
