package gateway_test

import (
	"bufio"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

const plentyTokens, oneDollar = "quota 100000000", "quota 1"

// Agents name a large maximum and use little of it. Reserving that maximum would admit 6 of these calls.
func TestSlicesAdmitLargeMaximums(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, plentyTokens)
		if ends := f.writeAll(50, writing{Max: 16000, Tokens: 260}); ends[wholeAnswer] != 50 {
			t.Errorf("the answers are %v, want 50 whole ones", ends)
		}
		f.wantBillCharged()
		if f.bill()*100/money.One != 13 {
			t.Errorf("the calls cost $%s, want 13 %% of the budget", money.Format(f.bill()))
		}
	})
}

// Streams at the last dollar use it up, and cost at most a slice each beyond it.
func TestSlicesAtTheLastDollar(t *testing.T) {
	testtier.Slow(t)
	for name, call := range map[string]writing{"slow": {Max: 16000, Tokens: 16000}, "without a maximum or pauses": {Tokens: 16000, Fast: true}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := newSlicedFleet(t, oneDollar, plentyTokens)
				ends := f.writeAll(100, call)
				if ends[endedAnswer]+ends[refusedAnswer] != 100 || !call.Fast && ends[refusedAnswer] > 0 {
					t.Errorf("the answers are %v, want all ended", ends)
				}
				time.Sleep(3 * time.Second)
				if most := money.One + f.calls.Load()*200*outputPrice; f.bill() > most || f.bill() < money.One*99/100 {
					t.Errorf("the bill is $%s, want $0.99 to $%s", money.Format(f.bill()), money.Format(most))
				}
				var counted uint64
				for _, r := range f.rigs {
					r.settled()
					counted += r.gateway.Stats().EndedStreams
				}
				logged := strings.Count(f.log.String(), `"reason":"stream-ended","denied_by":"budget"`)
				if want := ends[endedAnswer]; logged != want || counted != uint64(want) {
					t.Errorf("%d ended streams are logged and %d are counted, want %d", logged, counted, want)
				}
			})
		})
	}
}

// The charge is the reported usage, whatever the text suggested.
func TestSlicesChargeTheReportedUsage(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, plentyTokens)
		for _, chars := range []int{1, 3, 4, 5, 12} {
			for _, call := range []writing{{Tokens: 3000}, {Tokens: 3000, Fast: true}, {Tokens: 1000, Max: 1000}, {Tokens: 120}} {
				call.Chars = chars
				f.wantEnd(f.other(), call, wholeAnswer)
				f.wantBillCharged()
			}
		}
		before := f.taken("budget")
		f.wantEnd("a", writing{Model: "odd", Tokens: 3000}, wholeAnswer)
		time.Sleep(time.Second)
		if got := f.taken("budget") - before; got != 1000 {
			t.Errorf("a call of 999.005 billionths of a dollar costs %d, want it rounded once", got)
		}
	})
}

// A stream never pauses, is at most a slice ahead, and holds few reservations. If its client leaves, it costs what has passed.
func TestSlicesStayOneAhead(t *testing.T) {
	testtier.Slow(t)
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, plentyTokens)
		at := f.other()
		res, began := f.open(at, writing{Tokens: 16000}), time.Now()
		streamed := int64(0)
		for lines := bufio.NewScanner(res.Body); streamed < 4000 && lines.Scan(); {
			if lines.Text() == "" {
				streamed += eventTokens
				ahead, held := f.taken("tokens")-promptTokens-streamed, f.rigs[at].gateway.Stats().Held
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
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, plentyTokens)
		var call sync.WaitGroup
		call.Go(func() { f.wantEnd("a", writing{Fallbacks: []string{"dear"}, Tokens: 1000}, wholeAnswer) })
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
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, "quota 505")
		f.wantEnd("a", writing{Max: 500, Tokens: 500}, wholeAnswer)
		f.wantBillCharged()
	})
}

// If one level has no slice left, the others lose only what was made, and the client learns which one it is.
func TestSlicesOfAllLevelsOrNone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, "quota 0.01 per day", plentyTokens)
		body := f.wantEnd("a", writing{Tokens: 5000}, endedAnswer)
		if want := `Budget \"budget\" (quota 0.01 per day)`; !strings.Contains(body, want) || !strings.Contains(body, "insufficient_quota") {
			t.Errorf("the stream ends with %s, want %q", body[len(body)-300:], want)
		}
		time.Sleep(3 * time.Second)
		passed := int64(strings.Count(body, `"content"`) * eventTokens)
		if got := f.taken("tokens"); got != promptTokens+passed || passed < 960 || f.tokens.Load() > passed+eventTokens {
			t.Errorf("%d tokens are charged, %d have passed and %d were made, want about 1000 each", got, passed, f.tokens.Load())
		}
	})
}

// A stream goes on if another call returns its reservation in time.
func TestSlicesWaitForOtherCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, "quota 1010")
		var other sync.WaitGroup
		other.Go(func() { f.wantEnd("b", writing{Unasked: true, Max: 800, Tokens: 260}, wholeAnswer) })
		f.wantEnd("a", writing{Tokens: 600}, wholeAnswer)
		other.Wait()
		f.wantBillCharged()
	})
}

// A rate that refills soon slows a stream down, and does not end it.
func TestSlicesWaitForRefill(t *testing.T) {
	testtier.Slow(t)
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, oneDollar, "50/s burst 300")
		began := time.Now()
		f.wantEnd("a", writing{Tokens: 2000}, wholeAnswer)
		if time.Since(began) < 30*time.Second {
			t.Errorf("2000 tokens pass in %v, faster than the limit allows", time.Since(began))
		}
	})
}

// A stream outlives the holder of its budget under each rule for that.
func TestSlicesOutliveTheHolder(t *testing.T) {
	testtier.Slow(t)
	for _, rule := range []string{"share", "deny", "allow"} {
		t.Run(rule, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := newSlicedFleet(t, oneDollar+", on_lost: "+rule, plentyTokens+", durability: sync, on_lost: "+rule)
				at, holder := f.other(), f.cluster.Holder(slicedKeys["budget"])
				time.AfterFunc(4500*time.Millisecond, func() { f.cluster.Freeze(holder) })
				f.wantEnd(at, writing{Tokens: 3000}, wholeAnswer)
				f.cluster.Kill(holder)
				f.wantBillCharged()
			})
		})
	}
}

// A gateway that is cut off from the fleet ends its streams, unless the limits allow everything then.
func TestSlicesWithoutMajority(t *testing.T) {
	testtier.Slow(t)
	for rule, want := range map[string]string{"deny": endedAnswer, "allow": wholeAnswer} {
		t.Run(rule, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := newSlicedFleet(t, oneDollar+", on_lost: "+rule, plentyTokens+", on_lost: "+rule)
				at := f.other()
				time.AfterFunc(time.Second, func() { f.cluster.Cut(at) })
				if body := f.wantEnd(at, writing{Tokens: 3000}, want); want == endedAnswer && !strings.Contains(body, "is unreachable") {
					t.Errorf("the stream ends with %s", body[len(body)-300:])
				}
			})
		})
	}
}

// A call without a stream reserves its maximum, and so does a stream that cannot be ended.
func TestSlicesLeaveOtherCallsStrict(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newSlicedFleet(t, "quota 0.1", plentyTokens)
		f.wantEnd("a", writing{Unasked: true, Max: 16000, Tokens: 100}, refusedAnswer)
		f.wantEnd("a", writing{Packed: true, Max: 16000, Tokens: 100}, refusedAnswer)
		f.wantEnd("a", writing{Packed: true, Max: 5000, Tokens: 1000}, wholeAnswer)
		f.wantBillCharged()
	})
}
