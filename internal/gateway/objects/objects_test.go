package objects

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
)

// An object is provider-side work that outlives its call, such as a background job. It is charged
// an estimate at the start. A Sighting is its usage in a later response, and a Due is the part not
// yet charged. Its record consists of cells, counters stored in buckets for fixed periods
// (generations).

const generation = 15 * 24 * time.Hour

// A testCluster has a Store per node, whose clock can run ahead.
type testCluster struct {
	t      *testing.T
	stores []*Store
	ahead  time.Duration
}

func newTestCluster(t *testing.T, maxCells int64) *testCluster {
	t.Helper()
	c, f := clustertest.Start(t, "a", "b", "c"), &testCluster{t: t}
	var last atomic.Int64
	for _, name := range []string{"a", "b", "c"} {
		f.stores = append(f.stores, &Store{
			Limiter: c.Node(name), Now: func() time.Time { return time.Now().Add(f.ahead) }, MaxCells: maxCells,
			NextID: func() string { return strconv.FormatInt(last.Add(1), 10) },
		})
	}
	return f
}

func ann() Owner { return Owner{Route: "chat", Caller: "ann"} }

// start records an object with an output token estimate.
func (f *testCluster) start(o Owner, id, model string, estimate int64) error {
	r := llm.Result{
		Basis: llm.Pending, Work: &llm.Work{ID: id, IsNew: true}, Parts: []llm.Part{{Counts: money.Counts{money.Output: estimate}}},
	}
	_, err := f.stores[0].Start(f.t.Context(), o, model, "", nil, &r)
	return err
}

// read returns the net tokens due for sightings (usage reports) at a node.
func (f *testCluster) read(node int, o Owner, path string, sightings ...llm.Sighting) (tokens int64) {
	f.t.Helper()
	dues, _, err := f.stores[node].Read(f.t.Context(), o, path, &llm.Result{Sightings: sightings})
	if err != nil {
		f.t.Errorf("Read: %v", err)
	}
	for _, d := range dues {
		tokens += d.Charge.Tokens() - d.Estimate.Tokens()
	}
	return tokens
}

func total(id string, output int64) llm.Sighting {
	return llm.Sighting{ID: id, Counts: money.Counts{money.Output: output}, IsFinal: true}
}

func TestConcurrentReadersChargeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t, 1000)
		if err := f.start(ann(), "r", "m", 500); err != nil {
			t.Fatal(err)
		}
		var (
			sum     atomic.Int64
			readers sync.WaitGroup
		)
		for i := range 30 {
			readers.Go(func() { sum.Add(f.read(i%3, ann(), "/v1/responses/r", total("r", int64(1000+i%7*100)))) })
		}
		readers.Wait()
		if sum.Load() != 1600-500 {
			t.Errorf("%d tokens are due, want the largest total of 1600 less the estimate of 500", sum.Load())
		}
	})
}

func TestDues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t, 1000)
		if err := errors.Join(f.start(ann(), "s", "", 0), f.start(ann(), "job", "", 900), f.start(ann(), "job", "", 900)); err != nil {
			t.Fatal(err)
		}
		step := func(id string, number int, output int64) llm.Sighting {
			return llm.Sighting{ID: id, Step: number, Counts: money.Counts{money.Output: output}}
		}
		for i, c := range []struct {
			name, path string
			owner      Owner
			sighting   llm.Sighting
			want       int64
		}{
			{"another caller's object", "/sessions/s", Owner{"chat", "bob"}, total("s", 999), 0},
			{"an unknown object", "/sessions/t", ann(), total("t", 999), 0},
			{"a step", "/sessions/s/events", ann(), step("e1", 1, 100), 100},
			{"the same step again", "/sessions/s/events", ann(), step("e1", 5, 100), 0},
			{"the same step at another path", "/sessions/s/stream", ann(), step("e1", 1, 100), 0},
			{"the next step", "/sessions/s/events", ann(), step("e2", 1, 100), 100},
			{
				"a total in other kinds", "/sessions/s", ann(),
				llm.Sighting{Counts: money.Counts{money.Output: 50, money.Reasoning: 250}},
				100,
			},
			{"a step that the total had", "/sessions/s/events", ann(), step("e3", 1, 100), 0},
			{"a lower total", "/sessions/s", ann(), total("s", 10), 0},
			{"progress within the estimate", "/jobs/job", ann(), llm.Sighting{ID: "job", Counts: money.Counts{money.Output: 10}}, 0},
			{"the end, which replaces only one estimate of a repeated ID", "/jobs", ann(), total("job", 200), 200 - 900},
		} {
			if got := f.read(i%3, c.owner, c.path, c.sighting); got != c.want {
				t.Errorf("%s: %d tokens are due, want %d", c.name, got, c.want)
			}
		}
	})
}

// An object lives while it changes, and expires within 30 days afterward.
func TestObjectsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, model := newTestCluster(t, 1000), "模型/"+strings.Repeat("m", 249)
		if err := f.start(ann(), "s", model, 0); err != nil {
			t.Fatal(err)
		}
		for i := range int64(6) {
			f.ahead += generation - time.Hour
			dues, _, err := f.stores[1].Read(t.Context(), ann(),
				"/sessions/s", &llm.Result{Sightings: []llm.Sighting{total("s", 100*(i+1))}})
			if err != nil || len(dues) != 1 || dues[0].Model != model || dues[0].Charge.Tokens() != 100 {
				t.Fatalf("after %v: %+v, error %v, want 100 tokens of the first model", f.ahead, dues, err)
			}
		}
		f.ahead += 2 * generation
		if got := f.read(2, ann(), "/sessions/s", total("s", 9999)); got != 0 {
			t.Errorf("%d tokens are due for an object that is forgotten", got)
		}
	})
}

// The bound is per caller.
func TestObjectsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, started := newTestCluster(t, 50), 0
		var err error
		for ; err == nil && started < 100; started++ {
			err = f.start(ann(), fmt.Sprint("r", started), "m", 1)
		}
		if !errors.Is(err, fleetstate.ErrFull) || started != 9 {
			t.Errorf("start %d: error %v, want ErrFull for the 9th object of 6 cells", started, err)
		}
		if err := f.start(Owner{"chat", "bob"}, "r", "m", 1); err != nil {
			t.Errorf("another caller: %v", err)
		}
	})
}

// A partly evicted record is not used, since it could charge or refund twice.
func TestEvictedCell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t, 1000)
		if err := f.start(ann(), "r", "m", 500); err != nil {
			t.Fatal(err)
		}
		f.read(0, ann(), "/responses/r", total("r", 100))
		node, _ := f.stores[0].Limiter.(*cluster.Node)
		if err := node.Reset(t.Context(),
			fmt.Sprint(ann().keyOf("r"), "replacedoutput@", time.Now().UnixNano()/int64(generation))); err != nil {
			t.Fatal(err)
		}
		dues, _, err := f.stores[1].Read(t.Context(), ann(), "/responses/r", &llm.Result{Sightings: []llm.Sighting{total("r", 100)}})
		if len(dues) > 0 || !errors.Is(err, errIncomplete) {
			t.Errorf("dues %+v and error %v, want none and %v", dues, err, errIncomplete)
		}
	})
}
