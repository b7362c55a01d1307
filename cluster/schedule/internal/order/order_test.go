package order

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A turn is the scheduler's permission for one waiting call to check its limits. A Demand is its
// request under one limit. Low calls wait for all others, and leave the Spare fraction of the
// burst. With Learn, a limit adapts to upstream feedback. A level is a limit's remaining tokens.

func TestSharesFollowWeights(t *testing.T) {
	for text, cost := range map[string]int64{"100/s burst 40": 13, "window 200 per 2s": 7, "100/s burst 20": 30} {
		simulate(t, func(w *simulation) {
			w.loop(60, newJob("small", text, 5))
			w.run(5 * time.Second)
			w.measure(10 * time.Second)
			w.expect(text+" alone", w.served["small"], 980, 1020)
			large := newJob("large", text, cost)
			large.Weight = 4
			w.loop(40, large)
			w.measure(20 * time.Second)
			w.expect(text+" large", w.served["large"], 1520, 1660)
			w.expect(text+" small", w.served["small"], 370, 430)
			w.expect("denied checks", float64(w.denied), 0, 0)
			w.expect("reported share", w.Stats(w.now).Tenants[0].Share, 0.6, 0.8)
		})
	}
}

func TestSlotsAreSharedByTime(t *testing.T) {
	simulate(t, func(w *simulation) {
		long := newJob("long", "concurrency 4", 1)
		long.takes = 2 * time.Second
		w.loop(9, long)
		w.loop(9, newJob("short", "concurrency 4", 1))
		w.run(time.Minute)
		w.expect("long", w.served["long"], 112, 128)
		w.expect("short", w.served["short"], 112, 128)
	})
}

func TestQuietTenantPassesBacklog(t *testing.T) {
	for _, spare := range []float64{0, 0.5} {
		simulate(t, func(w *simulation) {
			batch, quiet := newJob("batch", "concurrency 2", 1), newJob("quiet", "concurrency 2", 1)
			batch.takes, quiet.takes, batch.Low, batch.Spare = 5*time.Second, 3*time.Second, spare > 0, spare
			w.loop(50, batch)
			for range 5 {
				w.run(time.Second)
				w.start(1, quiet)
				w.run(16 * time.Second)
			}
			w.expect("served", w.served["quiet"], 15, 15)
			w.expect("wait", w.longest["quiet"].Seconds(), 0, 5.02-10*spare)
		})
	}
}

func TestEstimatesUseTheLimit(t *testing.T) {
	simulate(t, func(w *simulation) {
		j := newJob("a", "1000/s", 900)
		j.Demands[0].Estimate, j.uses, j.takes = true, 100, 3*time.Second
		w.loop(50, j)
		w.run(10 * time.Second)
		w.measure(10 * time.Second)
		w.expect("tokens", w.served["a"], 9800, 10200)
	})
}

func TestEarlyRejection(t *testing.T) {
	for _, c := range []struct {
		limit          string
		wait           time.Duration
		queued, served int64
		reason         Reason
		retry          time.Duration
	}{
		{"1/s burst 5", bucket.Never, 7, 12, Full, time.Second},
		{"1/s burst 5", 3500 * ms, 0, 8, TooLate, 4 * time.Second},
		{"1/s burst 5", 0, 0, 5, TooLate, time.Second},
		{"window 6 per 4s", 9 * time.Second, 0, 18, TooLate, 12 * time.Second},
		{"quota 3", bucket.Never, 0, 3, TooLate, bucket.Never},
		{"concurrency 5", 0, 0, 1, TooLate, time.Second}, // served is in seconds
	} {
		t.Run(c.limit, func(t *testing.T) {
			simulate(t, func(w *simulation) {
				j := newJob("a", c.limit, 1)
				j.MaxWait, j.MaxQueued = c.wait, c.queued
				w.start(30, j)
				w.run(50 * ms)
				early := float64(len(w.rejections))
				w.run(time.Minute)
				w.expect("served", w.served["a"], float64(c.served), float64(c.served))
				w.expect("rejected", float64(len(w.jobs)), early, early)
				for _, r := range w.rejections {
					if r.Reason != c.reason || r.RetryAfter > c.retry || r.RetryAfter < c.retry-50*ms {
						t.Fatalf("%+v, expected reason %d and %v", r, c.reason, c.retry)
					}
				}
			})
		})
	}
}

func TestCallsWaitForRefunds(t *testing.T) {
	simulate(t, func(w *simulation) {
		j := newJob("a", "1000/h", 900)
		j.Demands[0].Estimate, j.uses, j.MaxWait = true, 10, time.Second
		w.start(20, j)
		w.run(time.Second)
		w.expect("tokens", w.served["a"], 200, 200)
	})
}

func TestWaitersKeepTheirOwnLimits(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.start(3, newJob("a", "1/s", 1))
		w.run(10 * ms)
		w.start(10, newJob("a", "100/s burst 10", 5))
		w.run(1900 * ms)
		w.expect("under the old limit", w.served["a"], 2, 2)
		w.run(700 * ms)
		w.expect("under both", w.served["a"], 53, 53)
	})
}

func TestRaisedLimitRefillsAnEmptyBucket(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} {
		for _, restarts := range []bool{false, true} {
			simulate(t, func(w *simulation) {
				w.start(1, newJob("old", "1/h", 1))
				w.run(time.Second)
				if restarts {
					w.Scheduler = New()
				}
				j := newJob("new", "10/s burst 1", 1)
				j.MaxWait = wait
				for range 4 {
					w.start(1, j)
					w.run(200 * ms)
				}
				w.expect("served", w.served["new"], 3+wait.Minutes(), 4)
			})
		}
	}
}

func TestSilentNodeIsSkippedUntilItSpeaks(t *testing.T) {
	simulate(t, func(w *simulation) {
		w.frozen = "a"
		w.start(20, newJob("a", "concurrency 1", 1))
		w.loop(3, newJob("b", "concurrency 1", 1))
		w.run(4 * time.Second)
		w.expect("others", w.served["b"], 3.5, 4)
		w.frozen = ""
		w.Leave(w.now, ID{Node: "a"})
		w.run(time.Second)
		w.expect("after an event", w.served["a"], 0.2, 0.8)
	})
}

func TestLearning(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		name, theirs  string
		blind         bool
		factor        int64 // of each cost, because others use the account too
		served, fails float64
	}{
		{"lower", "40/5s", false, 1, 240, 0},
		{"higher and shared", "1000/5s", false, 10, 600, 0},
		{"shared", "100/5s", false, 2, 300, 0},
		{"no headers", "40/5s", true, 1, 240, 6},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(w *simulation) {
				var theirs tokens
				l := bucket.MustParseLimit(c.theirs)
				w.upstream = func(cost int64) Feedback {
					d := theirs.take(w.now, l, cost*c.factor)
					return Feedback{Rejected: !d.Allowed, Levels: []Level{{l.Tokens, d.Remaining, !c.blind, !c.blind}}}
				}
				j := newJob("a", "100/5s burst 70", 1)
				j.Demands[0].Learn = true
				w.loop(10, j)
				w.run(30 * time.Second)
				w.measure(30 * time.Second)
				w.expect("served", w.served["a"], 0.85*c.served, 1.1*c.served)
				w.expect("refused", float64(w.rejected), 0, c.fails)
				l = bucket.MustParseLimit("5000/5s")
				w.run(80 * time.Second)
				w.measure(5 * time.Second)
				w.expect("after recovery", w.served["a"], 98, 102)
			})
		})
	}
}

func TestInheritedAmountExpires(t *testing.T) {
	simulate(t, func(w *simulation) {
		j := newJob("a", "100/h", 1)
		j.Demands[0].Learn, j.Demands[0].Learned = true, Learned{Amount: 2}
		w.loop(1, j)
		w.run(retention - time.Second)
		w.expect("inherited", w.served["a"], 2, 2)
		w.run(time.Minute)
		w.expect("configured", w.served["a"], 100, 102)
	})
}

func TestPauseIsCappedAndRejectsWhatItOutlasts(t *testing.T) {
	simulate(t, func(w *simulation) {
		hasty := newJob("hasty", "1/s", 1)
		hasty.MaxWait = 10 * time.Second
		w.start(2, hasty)
		w.run(10 * ms)
		w.Observe(w.now, ID{}, Feedback{Rejected: true, RetryAfter: bucket.Never})
		w.start(1, hasty)
		w.start(1, newJob("patient", "1/s", 1))
		w.run(2 * maxPause)
		w.expect("wait", w.longest["patient"].Seconds(), 59.9, 60.1)
		w.expect("rejections", float64(len(w.rejections)), 2, 2)
		for _, r := range w.rejections {
			if r.Reason != Paused || r.RetryAfter.Round(time.Second) != maxPause {
				t.Errorf("%+v, expected a pause of %v", r, maxPause)
			}
		}
	})
}

func TestUnknownLevelsLeaveTheDecisionToTheCheck(t *testing.T) {
	for _, levels := range [][]bucket.Decision{nil, {{Degraded: true}}} {
		s, c := New(), newJob("a", "1/s", 1).Call
		s.Join(0, c)
		s.Step(0)
		s.Levels(0, levels)
		if e := s.Step(0); len(e.Turns) != 1 {
			t.Fatalf("%+v, expected a turn", e)
		}
		s.Checked(0, c.ID, false, []bucket.Decision{{Degraded: true, RetryAfter: time.Second}})
		s.Join(0, c)
		if e := s.Step(0); e.Peek != nil || e.Wake != after(0, peekEvery) {
			t.Fatalf("%+v, expected a wait after the denial", e)
		}
	}
}

func TestIdleTenantsMakeRoom(t *testing.T) {
	s, c := New(), newJob("", "1/s", 1).Call
	for i := range maxTenants + 1 {
		c.ID.Seq, c.Tenant = uint64(i), strconv.Itoa(i)
		s.Join(0, c)
	}
	s.Leave(0, ID{})
	s.Join(0, c)
	if e := s.Step(0); len(e.Rejections) != 1 || len(s.queue.tenants) != maxTenants || s.calls[c.ID] == nil {
		t.Errorf("%d tenants and rejections %+v, expected %d and one", len(s.queue.tenants), e.Rejections, maxTenants)
	}
}

// Events in any order yield only valid requests within the configured limit, and leave nothing behind.
func TestArbitraryEvents(t *testing.T) {
	texts := []string{"1/s", "900/m burst 7", "window 9 per 1s", "quota 50 per day", "quota 5", "concurrency 3", "deny"}
	simulate(t, func(w *simulation) {
		r := w.rand
		for range 5000 {
			w.now = after(w.now, time.Duration(r.IntN(50))*ms)
			id, n := ID{strconv.Itoa(r.IntN(3)), r.Uint64N(4)}, r.Int64N(20)
			switch r.IntN(8) {
			case 0:
				j := newJob(strconv.Itoa(r.IntN(3)), texts[r.IntN(len(texts))], n)
				j.ID, j.Low, j.Weight, j.MaxQueued = id, r.IntN(4) == 0, r.IntN(4), r.Int64N(30)
				j.Demands[0].Learn, j.Demands[0].Estimate = true, r.IntN(2) == 0
				for _, name := range []string{"u", "v"}[:r.IntN(3)] {
					j.Upstreams = append(j.Upstreams, Upstream{Name: name, Account: name, Demands: []int{0}[:r.IntN(2)]})
				}
				w.jobs[id] = &j
				w.Join(w.now, j.Call)
			case 1:
				w.Leave(w.now, id)
			case 2:
				w.Checked(w.now, id, n > 3, make([]bucket.Decision, n%3))
			case 3:
				w.Done(w.now, id, []int64{n - 1, n}[:n%3])
			case 4:
				w.Move(w.now, id, r.IntN(5))
				w.Observe(w.now, id,
					Feedback{Rejected: n < 2, Failed: n%7 == 0, Scope: Scope(r.IntN(3)), Levels: []Level{{n - 1, n - 2, true, true}}})
			default:
				w.Levels(w.now, []bucket.Decision{{Remaining: n}})
			}
			for _, turn := range w.Step(w.now).Turns {
				g, configured := turn.Grants[0], w.jobs[turn.ID].Demands[0].Limit
				if g.Limit.Validate() != nil || g.Cost < 0 || g.Cost > g.Limit.Burst || configured.IsStricter(g.Limit) {
					t.Fatalf("%+v under %v", g, configured)
				}
			}
		}
	})
}

// BenchmarkTurn measures all events of one call. A turn among 10,000 waiters should cost at most twice one among 100.
func BenchmarkTurn(b *testing.B) {
	for _, waiters := range []int{100, 10_000} {
		b.Run(fmt.Sprintf("waiters=%d/tenants=%d", waiters, waiters/10), func(b *testing.B) {
			s, r, calls := New(), rand.New(rand.NewPCG(1, 1)), make([]Call, waiters)
			for i := range calls {
				tenant := i % (waiters / 10)
				calls[i] = newJob(strconv.Itoa(tenant), "1000/s", 51+r.Int64N(50)).Call
				calls[i].ID, calls[i].Weight = ID{"node", uint64(i)}, 1+tenant%3
				s.Join(0, calls[i])
			}
			room, empty := []bucket.Decision{{Allowed: true, Remaining: 100}}, []bucket.Decision{{Allowed: true}}
			var now bucket.Instant
			for b.Loop() {
				now = after(now, 100*ms)
				s.Step(now)
				s.Levels(now, room)
				id := s.Step(now).Turns[0].ID
				s.Checked(now, id, true, empty)
				s.Done(now, id, nil)
				s.Join(now, calls[id.Seq])
				s.Step(now)
				s.Levels(now, empty)
				s.Step(now)
			}
		})
	}
}

// Rejections cut the rate no further than to a quarter, and outages not at all. Each pause and
// recovery is reported once.
func TestCutsAreBoundedAndRecover(t *testing.T) {
	for isOutage, lowest := range map[bool]float64{false: 150, true: 600} {
		simulate(t, func(w *simulation) {
			w.upstream = func(int64) Feedback { return Feedback{Rejected: true, Failed: isOutage} }
			j := newJob("a", "600/m burst 20", 1)
			j.Demands[0].Learn, j.Upstreams = true, []Upstream{{Name: "u", Demands: []int{0}}}
			w.loop(4, j)
			w.run(time.Minute)
			w.expect("rate", float64(w.Stats(w.now).Limits[0].Current.Tokens), lowest, 1.04*lowest)
			w.upstream = nil
			w.run(2 * time.Minute)
			w.expect("recovered rate", float64(w.Stats(w.now).Limits[0].Current.Tokens), 600, 600)
			w.expect("pauses", w.changes[PauseBegan], 1, 1)
			w.expect("resumptions", w.changes[PauseEnded], 1, 1)
			cuts := min(600-lowest, 1)
			w.expect("cuts", min(w.changes[LimitLowered], 1), cuts, cuts)
			w.expect("restorations", w.changes[LimitRestored], cuts, cuts)
		})
	}
}

// One tenant's rejections lower the rate only if it also makes most of the successful calls.
func TestUnconfirmedRejectionsSpareOtherTenants(t *testing.T) {
	for served, isCut := range map[string]bool{"careless": true, "other": false} {
		simulate(t, func(w *simulation) {
			w.upstream = func(cost int64) Feedback { return Feedback{Rejected: cost > 1, Scope: OwnTenant} }
			large, small := newJob("careless", "600/m burst 100", 90), newJob(served, "600/m burst 100", 1)
			large.Demands[0].Learn, small.Demands[0].Learn = true, true
			w.start(5, small)
			w.run(time.Second)
			w.start(1, large)
			w.run(time.Second)
			if rate := w.Stats(w.now).Limits[0].Current.Tokens; (rate < 600) != isCut {
				t.Errorf("the rate is %d after serving the %s tenant", rate, served)
			}
		})
	}
}
