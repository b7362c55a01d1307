package verdict

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

const ms = time.Millisecond

// A fixture decides requests at a real node, in simulated time.
type fixture struct {
	*testing.T
	cluster    *clustertest.Cluster
	node       *cluster.Node
	checker    capability.Checker // the node, unless the test wraps it
	schedulers Schedulers
	maxHold    time.Duration
}

func withNode(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Ring.Partitions, c.Ring.VirtualNodes = 64, 16
		}}, "a")
		test(&fixture{T: t, cluster: c, node: c.Node("a"), checker: c.Node("a"), maxHold: time.Minute})
	})
}

// noScheduler hides a node's scheduler.
type noScheduler struct{ *cluster.Node }

func (noScheduler) Scheduler() *schedule.Service { return nil }

// A faultyNode executes checks, and then lets the test replace their results.
type faultyNode struct {
	*cluster.Node
	fault func(bucket.Request, *bucket.Decision) error
}

func (n faultyNode) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := n.Node.Check(ctx, r)
	if err == nil {
		err = n.fault(r, &d)
	}
	return d, err
}

func equal[T any](f *fixture, what string, got, want T) {
	f.Helper()
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		f.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func newLimit(name, text string, cost int64) Limit {
	return Limit{Name: name, Request: bucket.Request{Key: name, Limit: bucket.MustParseLimit(text), Cost: cost}}
}

func shadow(l Limit) Limit {
	l.Shadow = true
	return l
}

func reserving(l Limit, unit Unit) Limit {
	l.Unit, l.Request.Reserve = unit, time.Hour
	return l
}

// take charges l's bucket directly, and returns the remaining tokens.
func (f *fixture) take(l Limit, cost int64) int64 {
	f.Helper()
	d, err := f.node.Check(f.Context(), bucket.Request{Key: l.Request.Key, Limit: l.Request.Limit, Cost: cost})
	f.must(err)
	return d.Remaining
}

func (f *fixture) expectLeft(l Limit, want int64) {
	f.Helper()
	equal(f, "tokens left in "+l.Name, f.take(l, 0), want)
}

// A request is a Verdict with its Reserver and its result.
type request struct {
	Verdict
	f         *fixture
	cancel    context.CancelFunc
	done      chan struct{} // closed once the following fields are set
	rejection *problem.Problem
	err       error
	took      time.Duration
}

func (f *fixture) request(limits ...Limit) *request {
	r := &request{f: f, done: make(chan struct{})}
	r.Verdict = Verdict{Limits: append([]Limit(nil), limits...), Schedulers: &f.schedulers, Reserver: r}
	r.Plan()
	return r
}

func (r *request) Plan() {
	for i := range r.Limits {
		if l := &r.Limits[i]; l.Request.Reserve > 0 && !l.Charged {
			l.Request.ID = rand.Text()
		}
	}
}

func (r *request) Cancel(_ context.Context, limits []Limit) { r.f.settle(limits, 0) }

func (f *fixture) settle(limits []Limit, cost int64) {
	for _, l := range limits {
		if l.Request.Reserve == 0 {
			continue
		}
		if _, err := f.node.Settle(f.Context(), bucket.Settlement{Key: l.Request.Key, ID: l.Request.ID, Cost: cost}); err != nil {
			f.Error(err)
		}
	}
}

// start calls Decide in the background, and returns once the request is decided or waits.
func (r *request) start() *request { return r.startWithin(time.Hour) }

func (r *request) startWithin(timeout time.Duration) *request {
	ctx, cancel := context.WithTimeout(r.f.Context(), timeout)
	r.cancel = cancel
	go func() {
		defer close(r.done)
		began := time.Now()
		r.rejection, r.err = r.Decide(ctx, r.f.checker, r.f.maxHold)
		r.took = time.Since(began)
	}()
	synctest.Wait()
	return r
}

// outcome waits for the decision, and returns "admitted", "denied by NAME", the kind of another
// rejection, or the error.
func (r *request) outcome() string {
	<-r.done
	switch p := r.rejection; {
	case r.err != nil:
		return r.err.Error()
	case p == nil:
		return "admitted"
	case p.Status == problem.ClientGone:
		return context.Canceled.Error()
	case p.Kind() == "denied":
		return "denied by " + p.DeniedBy
	default:
		return p.Kind()
	}
}

// expect checks the outcome, and the time that it took to the nearest quarter second.
func (r *request) expect(outcome string, after time.Duration) *request {
	r.f.Helper()
	got := r.outcome()
	equal(r.f, fmt.Sprintf("outcome under %+v", r.Limits), fmt.Sprint(got, " after ", r.took.Round(250*ms)), fmt.Sprint(outcome, " after ", after))
	return r
}
