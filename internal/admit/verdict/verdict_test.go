package verdict

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

var errLost = errors.New("response lost")

// A request is admitted if all enforced limits have room, and is then charged by all; otherwise by
// none. Shadow limits see only admitted requests: a rate takes what fits, and a quota every cost.
func TestDecideFollowsModel(t *testing.T) {
	withNode(t, func(f *fixture) {
		kinds := []string{"quota 6", "quota 6 per day", "window 6 per 1h", "6/h", "sliding 6 per 1h"}
		for seed := range uint64(60) {
			rng := rand.New(rand.NewPCG(seed, 0))
			m := model{left: map[string]int64{}, overdraws: map[string]bool{}}
			limits := make([]Limit, rng.IntN(5))
			for i := range limits {
				name, kind := fmt.Sprintf("seed%d-%d", seed, i), rng.IntN(len(kinds))
				limits[i] = newLimit(name, kinds[kind], 0)
				limits[i].Shadow, limits[i].Message = rng.IntN(3) == 0, "help for "+name
				m.left[name], m.overdraws[name] = 6, kind < 3
			}
			for range 5 {
				for i := range limits {
					limits[i].Request.Cost = []int64{1, 1, 1, 2, 2, 4, 6, 7}[rng.IntN(8)]
				}
				m.check(f, limits)
			}
		}
	})
}

type model struct {
	left      map[string]int64
	overdraws map[string]bool
}

func (m model) check(f *fixture, limits []Limit) {
	lacks := func(l Limit) bool { return l.Request.Cost > m.left[l.Name] }
	denies := func(l Limit) bool { return !l.Shadow && lacks(l) }
	r := f.request(limits...).start()
	admitted := r.outcome() == "admitted"
	equal(f, fmt.Sprintf("admitted under %+v", limits), admitted, !slices.ContainsFunc(limits, denies))
	if !admitted {
		p, by := r.Refusal()
		l := r.Limits[by]
		isHopeless := slices.ContainsFunc(limits, func(l Limit) bool { return !l.Shadow && l.Request.Cost > 6 })
		if !denies(l) || p.DeniedBy != l.Name || p.Help != l.Message || p.Status != http.StatusTooManyRequests ||
			*p.Needed != l.Request.Cost || *p.Left != m.left[l.Name] || p.After <= 0 || isHopeless && p.After != bucket.Never {
			f.Fatalf("rejection %+v by %+v, with %v left", p, l, m.left)
		}
	}
	var enforced, applied, shadowed []string
	for _, l := range limits {
		if !l.Shadow {
			enforced = append(enforced, l.Name)
		} else if admitted && lacks(l) {
			shadowed = append(shadowed, l.Name)
		}
	}
	for _, l := range r.Limits {
		equal(f, l.Name+" is charged", l.Charged, admitted && (!lacks(l) || m.overdraws[l.Name]))
		if l.Charged {
			m.left[l.Name] -= l.Request.Cost
		}
		f.expectLeft(l, max(m.left[l.Name], 0))
	}
	for _, a := range r.Visible() {
		applied = append(applied, a.Name)
	}
	equal(f, "visible limits", applied, enforced)
	h := http.Header{}
	r.WriteHeaders(h)
	equal(f, "shadow header", h.Get("X-Ratelimit-Shadow"), strings.Join(shadowed, ", "))
	equal(f, "has rate limit headers", h.Get("Ratelimit-Policy") != "", len(enforced) > 0)
}

// A shadow quota never rejects, and counts a cost exactly once, even if its check's response is lost.
func TestShadowQuotaCountsOnce(t *testing.T) {
	withNode(t, func(f *fixture) {
		for _, err := range []error{nil, errLost} {
			f.checker = faultyNode{f.node, func(_ bucket.Request, d *bucket.Decision) error {
				*d = bucket.Decision{Degraded: true, Undecided: true}
				return err
			}}
			for _, id := range []string{"", "from the client"} {
				for cost := int64(1); cost <= 12; cost++ {
					l := shadow(newLimit(fmt.Sprint(err, id, cost), "quota 10 per day", cost))
					l.Request.ID = id
					r := f.request(l).start().expect("admitted", 0)
					if !errors.Is(r.Ignored, err) || len(r.Shadowed) > 0 && cost <= 10 || !r.Limits[0].Degraded {
						f.Errorf("%s: ignored %v, shadowed %v, degraded %v", l.Name, r.Ignored, r.Shadowed, r.Limits[0].Degraded)
					}
					l.Request.Limit.Burst = 100 // reveals the overdraft
					f.expectLeft(l, 100-cost)
				}
			}
		}
	})
}

func TestShadowOverdraftIsSettled(t *testing.T) {
	withNode(t, func(f *fixture) {
		l := shadow(reserving(newLimit("budget", "quota 10 per day", 50), Money))
		r := f.request(l).start().expect("admitted", 0)
		f.expectLeft(l, 0)
		f.settle(r.Limits, 3)
		f.expectLeft(l, 7)
	})
}

// Without a holder, an enforced limit follows on_lost and reports no level. A shadow limit does not
// wait for a failover.
func TestUnreachableHolder(t *testing.T) {
	withNode(t, func(f *fixture) {
		f.cluster.Add("b", "c")
		time.Sleep(3 * time.Second)
		l := newLimit(f.cluster.KeyAt("b", "key"), "10/m", 1)
		l.Request.OnLost, l.Message = bucket.Deny, "upgrade your plan"
		f.cluster.Cut("a")
		f.request(shadow(l)).start().expect("admitted", 500*ms)
		time.Sleep(10 * time.Second)

		for _, r := range []*request{f.request(l), f.request(l).scheduledBy(l)} {
			p := r.start().expect(problem.Undecided("").Kind(), 0).rejection
			if p.Status != http.StatusServiceUnavailable || p.Left != nil || p.Help != "" {
				f.Errorf("rejection without a holder: %+v", p)
			}
		}
		f.unidentified(l).start().expect("unauthorized", 0)

		l.Request.OnLost = bucket.Allow
		for _, r := range []*request{f.request(l), f.request(l).scheduledBy(l), f.request(shadow(l))} {
			equal(f, "degraded", r.start().expect("admitted", 0).Limits[0].Degraded, true)
		}
	})
}

func (f *fixture) unidentified(limits ...Limit) *request {
	r := f.request(limits...)
	r.Unknown = problem.Unauthorized("Invalid key")
	return r
}

// An unidentified caller is charged, so that guessing is limited, and is never admitted or queued.
func TestUnidentifiedCaller(t *testing.T) {
	withNode(t, func(f *fixture) {
		l := newLimit("address", "1/s queue 1", 1)
		f.unidentified().start().expect("unauthorized", 0)
		f.unidentified(l).start().expect("unauthorized", 0)
		f.unidentified(l).start().expect("unauthorized", 0)
		p := f.unidentified(l).start().expect("denied by address", 0).rejection
		equal(f, "a limited caller learns of its invalid key", strings.Contains(p.Detail, "Invalid key"), true)
		p = f.unidentified(newLimit("block", "deny", 1)).start().expect("denied by block", 0).rejection
		equal(f, "a blocked caller learns of its invalid key", strings.Contains(p.Detail, "Invalid key"), false)

		f.checker = faultyNode{f.node, func(bucket.Request, *bucket.Decision) error { return errLost }}
		f.request(l).start().expect(errLost.Error(), 0)
		f.unidentified(l).start().expect("unauthorized", 0) // an error could fail open
	})
}

func TestBan(t *testing.T) {
	withNode(t, func(f *fixture) {
		l := newLimit("login", "1/s ban 1m", 1)
		equal(f, "HasBan", []bool{f.request(l).HasBan(), f.request(shadow(l)).HasBan()}, []bool{true, false})
		f.take(l, 1)
		if p := f.request(l).start().expect("denied by login", 0).rejection; !p.Banned || *p.RetryAfterMS != 60_000 {
			f.Errorf("rejection: %+v", p)
		}
	})
}

type noDecisions struct{ capability.Checker }

func (noDecisions) CheckAll(context.Context, []bucket.Request) (bucket.Decisions, error) {
	return nil, nil
}

func TestMissingDecisionsDoNotAdmit(t *testing.T) {
	v := Verdict{Limits: []Limit{newLimit("user", "1/s", 1), newLimit("team", "1/s", 1)}}
	if allowed, err := v.Check(t.Context(), noDecisions{}); allowed || !errors.Is(err, errDecisionCount) {
		t.Errorf("Check = %v, %v", allowed, err)
	}
}

// GiveBack refunds only certain charges without a queue or an ID, even after the client has left.
func TestGiveBack(t *testing.T) {
	withNode(t, func(f *fixture) {
		gone, cancel := context.WithCancel(f.Context())
		cancel()
		for obstacles := range 1 << 4 {
			l := newLimit(fmt.Sprintf("obstacles %04b", obstacles), "10/h", 3)
			l.Request.Limit.Queue = int64(obstacles & 1)
			if obstacles&2 != 0 {
				l.Request.ID = "id"
			}
			l.Charged, l.Degraded = obstacles&4 == 0, obstacles&8 != 0
			want := f.take(l, 7)
			if obstacles == 0 {
				want += 3
			}
			f.request(l).GiveBack(gone, f.node)
			f.expectLeft(l, want)
		}
	})
}

// An impatientNode fails refunds whose context has ended, as a node does that must wait for a holder.
type impatientNode struct{ *cluster.Node }

func (n impatientNode) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := ctx.Err(); err != nil {
		return bucket.Decision{}, err
	}
	return n.Node.GiveBack(ctx, r)
}

func TestGiveBackOutlivesRequestContext(t *testing.T) {
	withNode(t, func(f *fixture) {
		gone, cancel := context.WithCancel(f.Context())
		cancel()
		l := newLimit("user", "10/h", 3)
		l.Charged = true
		f.take(l, 3)
		f.request(l).GiveBack(gone, impatientNode{f.node})
		f.expectLeft(l, 10)
	})
}

// Each request counts once under each of its limits, and each rejection is recorded once.
func TestRecord(t *testing.T) {
	withNode(t, func(f *fixture) {
		recorder := Recorder{Traffic: new(telemetry.Traffic), Who: telemetry.Who{ID: "ann"}}
		refusals := func() []telemetry.Refusal { return recorder.Traffic.Refusals([]telemetry.Who{recorder.Who}, nil, 10) }
		var r *request
		for _, outcome := range []string{"admitted", "admitted", "denied by user"} {
			r = f.request(shadow(newLimit("trial", "1/h", 1)), newLimit("team", "9/h", 1), newLimit("user", "5/h", 2))
			r.SetQueue(&RecordedQueue{Recorder: recorder})
			r.start().expect(outcome, 0)
		}
		recorder.AddRejection(r.rejection)
		recorder.AddRejection(problem.Canceled())
		equal(f, "tallies", recorder.Traffic.Tallies(), map[string]telemetry.Tally{
			"trial": {Requests: 3, Refusals: 1}, "team": {Requests: 3}, "user": {Requests: 3, Refusals: 1},
		})
		if got := refusals(); len(got) != 1 || got[0].Limit != "user" || got[0].Needed != 2 || got[0].Left != 1 {
			f.Errorf("recorded %+v", got)
		}
		for offset := range 3 {
			time.Sleep(time.Second)
			recorder.AddRejection(problem.BadRequest(strings.Repeat("x", offset) + strings.Repeat("€", maxReason)))
			if got := refusals()[0].Reason; len(got) > maxReason+len("…") || !utf8.ValidString(got) || !strings.HasSuffix(got, "€…") {
				f.Errorf("a long reason is recorded as %q", got)
			}
		}
	})
}
