package order

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A turn is the scheduler's permission for one waiting call to check its limits. Its Grant gives
// the limit and cost to use. A Plan is a compiled limit, which counts in token fractions (units). A
// Waiver is usage from an earlier limit that does not count under the current one.

const ms = time.Millisecond

// A simulation runs a Scheduler on one real bucket, with random message delays, in simulated time.
type simulation struct {
	*Scheduler
	t        *testing.T
	rand     *rand.Rand
	now      bucket.Instant
	wake     bucket.Instant
	timers   heap[func()]
	count    uint64
	jobs     map[ID]*job
	ours     tokens
	upstream func(cost int64) Feedback
	frozen   string // a node that acknowledges no turns

	served           map[string]float64 // tokens, or seconds of slots, by tenant
	longest          map[string]time.Duration
	changes          [LimitRestored + 1]float64 // counts, by kind
	rejections       []Rejection
	denied, rejected int
}

type job struct {
	Call
	takes time.Duration
	uses  int64 // 0 means the cost
	loops bool
	since bucket.Instant
}

// tokens is a bucket whose limit can change.
type tokens struct {
	bucket.Bucket
	plan   *bucket.Plan
	waiver bucket.Waiver
	slots  int64
}

func (b *tokens) take(now bucket.Instant, l bucket.Limit, cost int64) (d bucket.Decision) {
	if l.Window == bucket.Concurrency {
		if d.Allowed = b.slots+cost <= l.Burst; d.Allowed {
			b.slots += cost
		}
		d.Remaining = l.Burst - b.slots
		return d
	}
	if old := b.plan; old == nil || !old.Is(&l) {
		b.plan, _ = bucket.NewPlan(l, time.Unix(0, 0))
		if old != nil {
			b.waiver = b.Convert(now, old, b.plan, b.waiver)
		}
	}
	return b.Take(now, b.plan, cost)
}

func newJob(tenant, text string, cost int64) job {
	d := Demand{Key: "k", Limit: bucket.MustParseLimit(text), Cost: cost}
	return job{ID: ID{Node: tenant}, Tenant: tenant, Demands: []Demand{d}, MaxWait: bucket.Never, takes: 200 * ms}
}

// simulate runs f with several seeds, and checks that the Scheduler forgets everything afterward.
func simulate(t *testing.T, f func(w *simulation)) {
	t.Helper()
	for seed := range uint64(3) {
		w := &simulation{
			Scheduler: New(), t: t, rand: rand.New(rand.NewPCG(seed, 0)),
			jobs: map[ID]*job{}, served: map[string]float64{}, longest: map[string]time.Duration{},
		}
		f(w)
		for id := range w.jobs {
			w.NodeLost(w.now, id.Node)
		}
		w.Levels(w.now, nil)
		for _, u := range w.upstreams {
			if u.calls != 0 || u.waiting != 0 || u.running != 0 {
				t.Errorf("counts without calls: %+v", *u)
			}
		}
		for _, b := range w.limits {
			if b.calls != 0 || b.queued != 0 || b.offered != 0 || b.refundable != 0 {
				t.Errorf("sums without calls: %+v", *b)
			}
		}
		if !w.Step(after(w.now, retention)).Idle ||
			len(w.queue.tenants)+len(w.limits)+len(w.upstreams)+len(w.pauses.byKey) > 0 || w.queue.normal.weights != 0 {
			t.Errorf("state without calls: %+v", w.Stats(w.now))
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func (w *simulation) expect(what string, got, least, most float64) {
	w.t.Helper()
	if !(got >= least && got <= most) {
		w.t.Errorf("%s: %v, expected %v to %v", what, got, least, most)
	}
}

func (w *simulation) in(d time.Duration, f func()) {
	w.count++
	w.timers.set(f, new(int), float64(after(w.now, d)), w.count)
}

func (w *simulation) send(f func()) { w.in(time.Duration(w.rand.Int64N(int64(ms))), f) }

func (w *simulation) run(d time.Duration) {
	ended := false
	for w.in(d, func() { ended = true }); !ended; w.step() {
		e := w.timers.entries[0]
		if w.wake > 0 && w.wake < bucket.Instant(e.key) {
			w.now = w.wake
			continue
		}
		w.timers.remove(e.position)
		w.now = bucket.Instant(e.key)
		e.value()
	}
}

func (w *simulation) start(n int, j job) {
	for range n {
		w.send(func() {
			j := j
			w.count++
			j.ID.Seq, j.since = w.count, w.now
			w.jobs[j.ID] = &j
			w.Join(w.now, j.Call)
		})
	}
}

func (w *simulation) loop(n int, j job) {
	j.loops = true
	w.start(n, j)
}

func (w *simulation) step() {
	e := w.Step(w.now)
	w.wake, w.rejections = e.Wake, append(w.rejections, e.Rejections...)
	for _, c := range e.Changes {
		w.changes[c.Kind]++
	}
	for _, r := range e.Charges {
		w.ours.take(w.now, r.Limit, 0)
		w.ours.Charge(w.now, w.ours.plan, r.Cost)
	}
	for _, r := range e.Peek {
		w.send(func() {
			unchanged := w.ours // as in a Store, a peek does not change the bucket's limit
			d := unchanged.take(w.now, r.Limit, r.Cost)
			w.send(func() { w.Levels(w.now, []bucket.Decision{d}) })
		})
	}
	for _, turn := range e.Turns {
		if turn.ID.Node != w.frozen {
			w.send(func() { w.check(w.jobs[turn.ID], turn.Grants[0]) })
		}
	}
}

func (w *simulation) check(j *job, g Grant) {
	d := w.ours.take(w.now, g.Limit, g.Cost)
	w.send(func() {
		w.Checked(w.now, j.ID, d.Allowed, []bucket.Decision{d})
		if d.Allowed {
			w.forward(j, g)
			return
		}
		w.denied++
		c := j.Call
		c.Age, c.Rejoined = w.now.Sub(j.since), true
		w.Join(w.now, c)
	})
}

func (w *simulation) forward(j *job, g Grant) {
	used, slots := j.uses, g.Limit.Window == bucket.Concurrency
	if used == 0 {
		used = j.Demands[0].Cost
	}
	var f Feedback
	if w.upstream != nil {
		f = w.upstream(used)
	}
	takes := j.takes
	switch {
	case f.Rejected:
		w.rejected, takes = w.rejected+1, ms
	case slots:
		w.served[j.Tenant] += takes.Seconds()
	default:
		w.served[j.Tenant] += float64(used)
	}
	w.longest[j.Tenant] = max(w.longest[j.Tenant], w.now.Sub(j.since))
	w.in(takes, func() {
		switch {
		case slots:
			w.ours.slots -= g.Cost
		case used > g.Cost:
			w.ours.Charge(w.now, w.ours.plan, used-g.Cost)
		case used < g.Cost:
			w.ours.Credit(w.now, w.ours.plan, w.ours.plan.Units(g.Cost-used))
		}
		w.Observe(w.now, j.ID, f)
		w.Done(w.now, j.ID, []int64{used})
		delete(w.jobs, j.ID)
		if j.loops {
			w.start(1, *j)
		}
	})
}

// measure runs for d, and counts only what happens in that time.
func (w *simulation) measure(d time.Duration) {
	clear(w.served)
	w.rejected = 0
	w.run(d)
}
