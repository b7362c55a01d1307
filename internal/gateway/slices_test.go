package gateway_test

import (
	"bufio"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const plentyTokens, oneDollar = "quota 100000000", "quota 1"

// With reserve: slices, streams reserve output in increments. Agents use little of their large
// maximum, and reserving all of it would admit 6 of these calls.
func TestSlicesAdmitLargeMaximums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, plentyTokens)
		if ends := f.sendConcurrently(50, streamSpec{Max: 16000, Tokens: 260}); ends[outcomeComplete] != 50 {
			t.Errorf("the responses are %v, want 50 whole ones", ends)
		}
		f.wantBillCharged()
		if f.bill()*100/money.One != 13 {
			t.Errorf("the calls cost $%s, want 13 %% of the budget", money.Format(f.bill()))
		}
	})
}

// Streams exhaust the budget and overshoot by at most a slice each.
func TestSlicesAtTheLastDollar(t *testing.T) {
	testtier.Slow(t)
	for name, call := range map[string]streamSpec{
		"slow": {Max: 16000, Tokens: 16000}, "without a maximum or pauses": {Tokens: 16000, Fast: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newSliceCluster(t, oneDollar, plentyTokens)
				ends := f.sendConcurrently(100, call)
				if ends[outcomeAborted]+ends[outcomeRejected] != 100 || !call.Fast && ends[outcomeRejected] > 0 {
					t.Errorf("the responses are %v, want all ended", ends)
				}
				time.Sleep(3 * time.Second)
				if most := money.One + f.calls.Load()*200*outputPrice; f.bill() > most || f.bill() < money.One*99/100 {
					t.Errorf("the bill is $%s, want $0.99 to $%s", money.Format(f.bill()), money.Format(most))
				}
				var counted uint64
				for _, r := range f.gateways {
					r.wantSettled()
					counted += r.gateway.Stats().EndedStreams
				}
				logged := strings.Count(f.log.String(), `"reason":"stream-ended","denied_by":"budget"`)
				if want := ends[outcomeAborted]; logged != want || counted != uint64(want) {
					t.Errorf("%d ended streams are logged and %d are counted, want %d", logged, counted, want)
				}
			})
		})
	}
}

func TestSlicesChargeTheReportedUsage(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, plentyTokens)
		for _, chars := range []int{1, 3, 4, 5, 12} {
			for _, call := range []streamSpec{{Tokens: 3000}, {Tokens: 3000, Fast: true}, {Tokens: 1000, Max: 1000}, {Tokens: 120}} {
				call.Chars = chars
				f.wantOutcome(f.nonHolder(), call, outcomeComplete)
				f.wantBillCharged()
			}
		}
		before := f.taken("budget")
		f.wantOutcome("a", streamSpec{Model: "odd", Tokens: 3000}, outcomeComplete)
		time.Sleep(time.Second)
		if got := f.taken("budget") - before; got != 1000 {
			t.Errorf("a call of 999.005 billionths of a dollar costs %d, want it rounded once", got)
		}
	})
}

// A stream never pauses, reserves at most a slice ahead and holds few reservations. A disconnect
// costs what was forwarded.
func TestSlicesStayOneAhead(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, plentyTokens)
		at := f.nonHolder()
		res, began := f.open(at, streamSpec{Tokens: 16000}), time.Now()
		streamed := int64(0)
		for lines := bufio.NewScanner(res.Body); streamed < 4000 && lines.Scan(); {
			if lines.Text() == "" {
				streamed += eventTokens
				ahead, held := f.taken("tokens")-promptTokens-streamed, f.gateways[at].gateway.Stats().Held
				if ahead < 0 || ahead > 200 || held > 2*3 {
					t.Fatalf("after %d tokens the stream is %d ahead, with %d reservations under two limits", streamed, ahead, held)
				}
			}
		}
		if took := time.Since(began); took > 40*time.Second+100*time.Millisecond {
			t.Errorf("%d tokens take %v, want 40s", streamed, took)
		}
		_ = res.Body.Close()
		time.Sleep(3 * time.Second)
		f.tokens.Store(streamed) // the upstream has generated another event, which shows that no usage is about to come
		f.wantBillCharged()
	})
}

// Until the usage of the prompt is reported, the output does not use up what was reserved for its highest price.
func TestSlicesKeepThePromptReserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, plentyTokens)
		var call sync.WaitGroup
		call.Go(func() {
			f.wantOutcome("a", streamSpec{Fallbacks: []string{"expensive"}, Tokens: 1000}, outcomeComplete)
		})
		time.Sleep(9 * time.Second)
		if got, least := f.taken("budget"), promptTokens*1000*inputPrice+f.tokens.Load()*outputPrice; got < least {
			t.Errorf("$%s are taken, want at least $%s", money.Format(got), money.Format(least))
		}
		call.Wait()
		f.wantBillCharged()
	})
}

// A call whose maximum just fits is not ended for a slice that it cannot use.
func TestSlicesStopAtTheMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, "quota 505")
		f.wantOutcome("a", streamSpec{Max: 500, Tokens: 500}, outcomeComplete)
		f.wantBillCharged()
	})
}

// If one limit is exhausted, the error names it and the others are charged only for the generated output.
func TestSlicesAreAtomicAcrossLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, "quota 0.01 per day", plentyTokens)
		body := f.wantOutcome("a", streamSpec{Tokens: 5000}, outcomeAborted)
		if want := `Budget \"budget\" (quota 0.01 per day)`; !strings.Contains(body, want) ||
			!strings.Contains(body, "insufficient_quota") {
			t.Errorf("the stream ends with %s, want %q", body[len(body)-300:], want)
		}
		time.Sleep(3 * time.Second)
		passed := int64(strings.Count(body, `"content"`) * eventTokens)
		if got := f.taken("tokens"); got != promptTokens+passed || passed < 960 || f.tokens.Load() > passed+eventTokens {
			t.Errorf("%d tokens are charged, %d have passed and %d were made, want about 1000 each", got, passed, f.tokens.Load())
		}
	})
}

// A stream continues if another call is refunded in time.
func TestSlicesWaitForOtherCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, "quota 1010")
		var other sync.WaitGroup
		other.Go(func() { f.wantOutcome("b", streamSpec{NoStream: true, Max: 800, Tokens: 260}, outcomeComplete) })
		f.wantOutcome("a", streamSpec{Tokens: 600}, outcomeComplete)
		other.Wait()
		f.wantBillCharged()
	})
}

// A rate that refills soon slows a stream down, and does not end it.
func TestSlicesWaitForRefill(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, oneDollar, "50/s burst 300")
		began := time.Now()
		f.wantOutcome("a", streamSpec{Tokens: 2000}, outcomeComplete)
		if time.Since(began) < 30*time.Second {
			t.Errorf("2000 tokens pass in %v, faster than the limit allows", time.Since(began))
		}
	})
}

func TestSlicesSurviveFailover(t *testing.T) {
	testtier.Slow(t)
	for _, rule := range []string{"share", "deny", "allow"} {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newSliceCluster(t, oneDollar+", on_lost: "+rule, plentyTokens+", durability: sync, on_lost: "+rule)
				at, holder := f.nonHolder(), f.cluster.Holder(slicedKeys["budget"])
				time.AfterFunc(4500*time.Millisecond, func() { f.cluster.Freeze(holder) })
				f.wantOutcome(at, streamSpec{Tokens: 3000}, outcomeComplete)
				f.cluster.Kill(holder)
				f.wantBillCharged()
			})
		})
	}
}

// A partitioned gateway ends its streams unless on_lost is allow.
func TestSlicesWithoutQuorum(t *testing.T) {
	testtier.Slow(t)
	for rule, want := range map[string]string{"deny": outcomeAborted, "allow": outcomeComplete} {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newSliceCluster(t, oneDollar+", on_lost: "+rule, plentyTokens+", on_lost: "+rule)
				at := f.nonHolder()
				time.AfterFunc(time.Second, func() { f.cluster.Cut(at) })
				if body := f.wantOutcome(at, streamSpec{Tokens: 3000}, want); want == outcomeAborted &&
					!strings.Contains(body, "unknown without a quorum") {
					t.Errorf("the stream ends with %s", body[len(body)-300:])
				}
			})
		})
	}
}

// A call without a stream reserves its maximum, and so does a stream that cannot be ended.
func TestSlicesLeaveOtherCallsStrict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, "quota 0.1", plentyTokens)
		f.wantOutcome("a", streamSpec{NoStream: true, Max: 16000, Tokens: 100}, outcomeRejected)
		f.wantOutcome("a", streamSpec{Gzip: true, Max: 16000, Tokens: 100}, outcomeRejected)
		f.wantOutcome("a", streamSpec{Gzip: true, Max: 5000, Tokens: 1000}, outcomeComplete)
		f.wantBillCharged()
	})
}
