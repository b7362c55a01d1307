package noria_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func perProcess(name, limit string) noria.Rule {
	return noria.Rule{Name: name, Limit: limit, Key: headerUser, OnOutage: noria.PerProcess}
}

// admitted sends n requests for each of 20 users, who run concurrently, and counts those that are
// admitted. Any other must get 429.
func (p *pods) admitted(m *noria.Middleware, prefix string, n int) int {
	var count atomic.Int64
	var users sync.WaitGroup
	for i := range 20 {
		users.Go(func() {
			for range n {
				if w := serveAs(m, fmt.Sprint(prefix, i)); w.Code == http.StatusOK {
					count.Add(1)
				} else if w.Code != http.StatusTooManyRequests {
					p.Errorf("status %d: %s", w.Code, w.Body)
				}
			}
		})
	}
	users.Wait()
	return int(count.Load())
}

func (p *pods) startThree(edits ...func(*noria.Config)) (hosts []string, fleets []*noria.Fleet) {
	hosts = p.add(3)
	fleets = make([]*noria.Fleet, 3)
	var all sync.WaitGroup
	for i, host := range hosts {
		all.Go(func() { fleets[i] = p.start(host, edits...) })
	}
	all.Wait()
	p.awaitHealthy(fleets...)
	return hosts, fleets
}

func TestPerProcessBeforeJoin(t *testing.T) {
	withPods(t, func(p *pods) {
		f, err := p.try(context.Background(), p.net.Host(), func(c *noria.Config) {
			c.Join, c.StartWait = []string{p.net.Host() + ":7946"}, time.Second
		})
		if !errors.Is(err, noria.ErrNoSeed) {
			t.Fatal(err)
		}
		p.expectStatuses(p.limits(f, perProcess("user", "2/h")), "ann", 200, 200, 429)
		open := p.limits(f, noria.Rule{Name: "open", Limit: "1/h", OnOutage: noria.FailOpen})
		if err := open.Block(p.Context(), "open", "", time.Hour); err == nil {
			t.Error("a block succeeds, although no other instance learns of it")
		}
		const want = "rules that admit every request: open; rules that limit per process: user"
		if h := fmt.Sprint(f.Health()); !strings.Contains(h, want) {
			t.Errorf("the health is %s, want %q", h, want)
		}
	})
}

func TestPerProcessWithoutQuorum(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		hosts, fleets := p.startThree()
		f := fleets[0]
		p.net.Cut(hosts[:1], hosts[1:])
		time.Sleep(20 * time.Second)
		began := time.Now()
		for i, limit := range []string{"3/h", "quota 3 per day", "quota 3", "sliding 3 per 1h", "3/h ban 1h"} {
			one, two := perProcess(fmt.Sprint("one", i), limit), perProcess(fmt.Sprint("two", i), limit)
			open := noria.Rule{Name: "open", Limit: "1/h", OnOutage: noria.FailOpen}
			for _, m := range []*noria.Middleware{p.limits(f, one), p.limits(f, open, perProcess("loose", "99/h"), two)} {
				if got := p.admitted(m, "u", 5); got != 60 {
					t.Errorf("%s: %d requests are admitted, want 60", limit, got)
				}
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the checks took %v, want no wait", took)
		}

		rule := perProcess("atomic", "1/h")
		p.expectStatuses(p.limits(f, rule, noria.Rule{Name: "closed", Limit: "9/h", OnOutage: noria.FailClosed}), "ann", 503)
		p.expectStatuses(p.limits(f, rule), "ann", 200, 429)

		slots := p.limits(f, perProcess("slots", "concurrency 1"))
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("X-User", "ann")
		slots.HTTP(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			time.Sleep(30 * time.Second)
			p.expectStatuses(slots, "ann", 429)
		})).ServeHTTP(httptest.NewRecorder(), r)
		p.expectStatuses(slots, "ann", 200, 200)

		unlimited := noria.Rule{
			Name: "plan", Limit: "1/h", OnOutage: noria.FailClosed, Tier: tierHeader, Tiers: map[string]string{"root": noria.Unlimited},
		}
		p.expectStatuses(p.limits(f, unlimited), "root", 200, 200)
		p.net.Heal()
		p.awaitHealthy(fleets...)
	})
}

// The node's share admits some requests, and those count toward the process's limit.
func TestPerProcessIncludesShare(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		hosts, fleets := p.startThree()
		m := p.limits(fleets[0], perProcess("user", "3/s"))
		p.net.Cut(hosts[:1], hosts[1:])
		time.Sleep(20 * time.Second)
		got := 0
		for range 300 {
			if serveAs(m, "ann").Code == http.StatusOK {
				got++
			}
			time.Sleep(100 * time.Millisecond)
		}
		if got < 90 || got > 95 {
			t.Errorf("%d requests are admitted in 30 s, want about 93", got)
		}
		p.net.Heal()
		p.awaitHealthy(fleets...)
	})
}

func TestPerProcessWaitsForLateHolder(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		hosts, fleets := p.startThree()
		m := p.limits(fleets[0], perProcess("user", "quota 2"), perProcess("other", "99/h"))
		p.admitted(m, "u", 2)
		time.Sleep(2 * time.Second) // for cached denials and replicas
		p.net.Freeze(hosts[2])
		time.AfterFunc(900*time.Millisecond, func() { p.net.Thaw(hosts[2]) })
		if got := p.admitted(m, "u", 2); got != 0 {
			t.Errorf("%d spent tokens are admitted again", got)
		}
		p.awaitHealthy(fleets...)
	})
}

// A timeout makes only the silent holder's keys local. The other rule keeps its cluster-wide count.
func TestPerProcessDecidesUndecidedChecks(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		hosts, fleets := p.startThree(func(c *noria.Config) { c.Node.HolderWait, c.Node.Fence = time.Second, 10*time.Second })
		m := p.limits(fleets[0], perProcess("user", "quota 1"), perProcess("slots", "concurrency 1"), perProcess("total", "quota 9"))
		p.net.Freeze(hosts[2])
		if got := p.admitted(m, "u", 2); got != 20 {
			t.Errorf("%d requests are admitted, want 20", got)
		}
		p.net.Thaw(hosts[2])
		p.awaitHealthy(fleets...)
		counts := map[int64]int{}
		for i := range 20 {
			u, err := m.Usage(p.Context(), "total", fmt.Sprint("u", i))
			p.check(err)
			counts[u.Remaining]++
		}
		if counts[8] < 8 || counts[8]+counts[9] != 20 {
			t.Errorf("the users by remaining tokens are %v, want 8 for most and 9 for the rest", counts)
		}
	})
}
