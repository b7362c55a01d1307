package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noriapb"
)

// A holder that resumes after a brief freeze neither readmits tokens that others admitted in its
// place, nor repeats stale cached denials.
func TestResumedNode(t *testing.T) {
	testtier.Long(t)
	// not parallel: nodes wait for each other's charges for 0.4 s at most
	const limit, rate, keys = "20/s burst 30", 20.0, 8
	fleet := harness.Start(t, 3, harness.Options{})
	frozen, others := fleet.Node("c"), []*harness.Node{fleet.Node("a"), fleet.Node("b")}

	var (
		lost    [keys]string
		emptied [keys]time.Time // just before each bucket was drained
	)
	for i := range lost {
		lost[i] = fleet.KeyOf(frozen, fmt.Sprint("lost", i), limit)
		emptied[i] = time.Now()
		mustCheck(t, frozen.HTTP(), harness.Check{Key: lost[i], Limit: limit, Cost: new(int64(30))})
	}
	denied := fleet.KeyOf(others[0], "denied", "quota 1")
	for range 2 {
		mustCheck(t, frozen.HTTP(), harness.Check{Key: denied, Limit: "quota 1"})
	}

	var (
		mu       sync.Mutex
		admitted [keys]int64 // guarded by mu
		callers  sync.WaitGroup
	)
	began := time.Now()
	send := func(c harness.Client, i int, tokens int64) {
		if a := mustCheck(t, c, harness.Check{Key: lost[i], Limit: limit, Cost: new(tokens)}); a.Allowed {
			mu.Lock()
			defer mu.Unlock()
			admitted[i] += tokens
		}
	}
	frozen.Pause()
	var waiting sync.WaitGroup
	for i := range lost {
		waiting.Go(func() { send(frozen.HTTP(), i, 10) }) // queues at the frozen node
		for _, n := range others {
			callers.Go(func() {
				for c := n.HTTP(); time.Since(began) < 700*time.Millisecond; {
					send(c, i, 1)
				}
			})
		}
	}
	if _, err := others[1].Stub().Reset(t.Context(), &noriapb.ResetRequest{Key: denied}); err != nil {
		t.Fatal(err)
	}
	callers.Wait()
	frozen.Resume()
	if a := mustCheck(t, frozen.HTTP(), harness.Check{Key: denied, Limit: "quota 1"}); !a.Allowed {
		t.Errorf("after a reset, the resumed node responds %+v, want a full bucket", a)
	}
	waiting.Wait()
	for i, got := range admitted {
		if most := rate*time.Since(emptied[i]).Seconds() + 1; float64(got) > most {
			t.Errorf("%s: %d tokens admitted, want at most %.1f", lost[i], got, most)
		}
	}
}
