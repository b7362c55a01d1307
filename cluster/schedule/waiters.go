package schedule

import (
	"container/list"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// This is the scheduler's client side. Calls wait here until the holder of their key gives them a
// turn: permission to check their limits. The node remembers the limits learned from upstream
// responses, and any pause that the upstream requested, so that a new holder gets them too.

const (
	defaultMaxWaiters = 10_000
	maxNodeWaiters    = 1_000_000 // in all pools
	maxIdleQueues     = 10_000    // kept for their learned amounts or pauses
	keepLearned       = 10 * time.Minute
	maxOwnPause       = time.Minute // as at the holder
	warnEvery         = time.Minute
)

// A waiter is a call that waits for one turn. Its fields do not change once ended is closed.
type waiter struct {
	call       *Call
	since      bucket.Instant
	deadline   bucket.Instant // the end of MaxWait
	latestTurn bucket.Instant // deadline, or that of the context if it is earlier
	avoid      *avoidance     // may be nil
	hadTurn    bool

	holder string
	id     uint64        // new at each join, so that late messages match nothing
	queue  *queue        // nil once ended
	place  *list.Element // in its pool; nil until the scheduler reports that the call must wait

	ended       chan struct{}
	upstream    int
	hasUpstream bool
	grants      []order.Grant
	err         error
}

// A queue has this node's waiters for one key, and the state that they bring to the holder's successor.
type queue struct {
	key        string
	holder     string
	isFallback bool // this node stands in for the holder
	waiters    map[uint64]*waiter
	size       int // in bytes, of the largest call since the queue was last empty

	learned      map[string]order.Learned // by bucket key
	learnedAt    bucket.Instant
	pausedUntil  bucket.Instant
	carriesPause bool // the holder may not know of the pause
}

// waiters has the calls that wait at this node. Its methods require Service.mu.
type waiters struct {
	service     *Service
	queues      map[string]*queue // by Call.Key
	pools       map[string]*pool  // by Call.Pool
	count       int
	nextWarning bucket.Instant
}

func (ws *waiters) add(w *waiter) {
	q := ws.queueOf(w.call.Key)
	if len(q.waiters) == 0 {
		q.size = 0
	}
	q.size = max(q.size, w.call.size())
	ws.followHolder(q)
	w.queue = q
	ws.service.countsOf(w.call.Name).Waiters++
	ws.count++
	if ws.count > maxNodeWaiters {
		ws.reject(w, Full)
		return
	}
	ws.join(w)
}

func (ws *waiters) queueOf(key string) *queue {
	q := ws.queues[key]
	if q == nil {
		q = &queue{key: key, waiters: map[uint64]*waiter{}, learned: map[string]order.Learned{}}
		ws.queues[key] = q
	}
	return q
}

func (ws *waiters) join(w *waiter) {
	q, c, now := w.queue, w.call, ws.service.now()
	w.holder, w.id = q.holder, ws.service.newID()
	q.waiters[w.id] = w
	m := &message{kind: kindJoin, key: q.key, id: w.id, name: c.Name, call: order.Call{
		Tenant: c.Tenant, Weight: c.Weight, Low: c.Low, Spare: c.Spare, MaxQueued: c.MaxQueued, Rejoined: w.hadTurn || w.place != nil,
		Age: now.Sub(w.since), MaxWait: max(w.latestTurn, now).Sub(w.since), Demands: make([]order.Demand, len(c.Demands)),
	}}
	for i, d := range c.Demands {
		m.call.Demands[i] = order.Demand{
			Request: d.Request, Name: d.Name, Estimate: d.Estimate, Learn: d.Learn, Learned: q.learned[d.Key], Initial: d.Initial,
		}
	}
	m.call.Upstreams, m.call.Affinity, m.call.Model, m.call.SkipsDown = w.upstreams(now), c.Affinity, c.Model, w.skipsDown()
	if q.carriesPause {
		m.pause, q.carriesPause = max(q.pausedUntil.Sub(now), 0), false
	}
	ws.service.send(w.holder, m)
}

// leave withdraws w, or declines its turn.
func (ws *waiters) leave(w *waiter) {
	ws.service.send(w.holder, &message{kind: kindLeave, key: w.call.Key, id: w.id})
}

// followHolder moves the waiters of q if another node should order them.
func (ws *waiters) followHolder(q *queue) {
	s := ws.service
	holder, err := s.config.Network.Holder(q.key)
	if err == nil && holder != self {
		if err = s.links.use(holder).unavailable(); err == nil && q.size > maxMessageBytes {
			err = errOversize
		}
	}
	if q.isFallback = err != nil; q.isFallback {
		name := holder
		if s.now() >= ws.nextWarning {
			ws.nextWarning = s.now() + bucket.Instant(warnEvery)
			s.config.Network.Go(func() {
				s.config.Logger.Warn("scheduling locally: limits apply, but shares are fair only within this node",
					"holder", name, "err", err)
			})
		}
		holder = self
	}
	if holder != q.holder {
		q.holder = holder
		ws.rejoin(q)
	}
}

func (ws *waiters) rejoin(q *queue) {
	q.carriesPause = true
	for _, id := range slices.Sorted(maps.Keys(q.waiters)) {
		w := q.waiters[id]
		delete(q.waiters, id)
		ws.leave(w)
		ws.join(w)
	}
}

// onSessionLost sends the waiters again that holder may have forgotten.
func (ws *waiters) onSessionLost(holder string) {
	for _, q := range ws.queues {
		if q.holder != holder {
			continue
		}
		ws.followHolder(q)
		if q.holder == holder {
			ws.rejoin(q)
		}
	}
}

func (ws *waiters) tick() {
	now, idle := ws.service.now(), 0
	for key, q := range ws.queues {
		switch {
		case len(q.waiters) > 0:
			ws.followHolder(q)
		case idle < maxIdleQueues && (now < q.pausedUntil || len(q.learned) > 0 && now.Sub(q.learnedAt) < keepLearned):
			idle++
		default:
			delete(ws.queues, key)
		}
	}
}

func (ws *waiters) onMessage(from string, m *message) {
	q, now := ws.queueOf(m.key), ws.service.now()
	switch w := q.waiters[m.id]; {
	case m.kind == kindPaused:
		q.pausedUntil = max(q.pausedUntil, now+bucket.Instant(m.pause))
	case w == nil:
		if m.kind == kindTurn {
			ws.service.send(from, &message{kind: kindLeave, key: m.key, id: m.id})
		}
	case m.kind == kindTurn && len(m.grants) == len(w.call.Demands):
		w.upstream, w.hasUpstream = m.upstream, m.hasUpstream && m.upstream >= 0 && m.upstream < len(w.call.Upstreams)
		ws.onTurn(w, m.grants)
	case m.kind == kindRejected:
		ws.end(w, ws.service.countRejection(w.call, reasonOf(m.reason), m.retryAfter))
	case w.call.MaxWait == 0: // the scheduler serves or rejects it once earlier turns are acknowledged
	case now >= w.deadline:
		ws.reject(w, TooLate)
	case w.place == nil:
		ws.onQueued(w)
	}
}

// keepPause preserves an upstream's rejection in case the node that gave the turn no longer orders the key.
func (ws *waiters) keepPause(gaveTurn string, m *message) {
	q := ws.queueOf(m.key)
	q.pausedUntil = max(q.pausedUntil, ws.service.now()+bucket.Instant(min(m.feedback.RetryAfter, maxOwnPause)))
	ws.followHolder(q)
	if q.holder != gaveTurn {
		q.carriesPause = true
		ws.service.send(q.holder, m)
	}
}

func reasonOf(r order.Reason) Reason {
	switch r {
	case order.TooLate:
		return TooLate
	case order.Unavailable:
		return Unavailable
	case order.Paused:
		return Paused
	default:
		return Full
	}
}

func (ws *waiters) onTurn(w *waiter, grants []order.Grant) {
	q := w.queue
	clear(q.learned)
	for i, g := range grants {
		if g.Learned != (order.Learned{}) {
			q.learned[w.call.Demands[i].Key], q.learnedAt = g.Learned, ws.service.now()
		}
	}
	if q.isFallback {
		ws.service.countsOf(w.call.Name).Local++
	}
	w.grants = grants
	ws.end(w, nil)
}

// onQueued gives w a place in its pool. Calls that fit immediately need none, so a small pool does
// not reject a permitted burst.
func (ws *waiters) onQueued(w *waiter) {
	p := ws.pools[w.call.Pool]
	if p == nil {
		p = &pool{tenants: map[tenantKey]*tenantWaiters{}}
		ws.pools[w.call.Pool] = p
	}
	p.add(w)
	if p.count > w.call.MaxWaiters {
		ws.reject(p.victim(w.tenantKey()), Full)
	}
}

func (ws *waiters) reject(w *waiter, reason Reason) {
	ws.leave(w)
	ws.end(w, ws.service.countRejection(w.call, reason, max(w.queue.pausedUntil.Sub(ws.service.now()), 0)))
}

// abandon removes w, whose caller has left. It may have ended in the meantime.
func (ws *waiters) abandon(w *waiter) {
	if w.err == nil {
		ws.service.countsOf(w.call.Name).Left++
		ws.leave(w)
	}
	if w.queue != nil {
		ws.end(w, nil)
	}
}

func (ws *waiters) end(w *waiter, err error) {
	if w.place != nil {
		p := ws.pools[w.call.Pool]
		p.remove(w)
		if p.count == 0 {
			delete(ws.pools, w.call.Pool)
		}
	}
	delete(w.queue.waiters, w.id)
	ws.count--
	ws.service.countsOf(w.call.Name).Waiters--
	w.queue, w.err = nil, err
	close(w.ended)
}
