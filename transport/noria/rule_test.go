package noria_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func (p *pods) limits(f *noria.Fleet, rules ...noria.Rule) *noria.Middleware {
	p.Helper()
	m, err := f.NewMiddleware(noria.MiddlewareConfig{Rules: rules})
	if err != nil {
		p.Fatal(err)
	}
	return m
}

func (p *pods) single() *noria.Fleet { return p.start(p.add(1)[0]) }

// expectStatuses sends one request as user for each wanted status.
func (p *pods) expectStatuses(m *noria.Middleware, user string, want ...int) {
	p.Helper()
	var got []int
	for range want {
		got = append(got, serveAs(m, user).Code)
	}
	if !slices.Equal(got, want) {
		p.Errorf("%q gets %v, want %v", user, got, want)
	}
}

func (p *pods) expectLogged(text string, want int) {
	p.Helper()
	if got := strings.Count(p.warnings.String(), text); got != want {
		p.Errorf("%q is logged %d times, want %d:\n%s", text, got, want, &p.warnings)
	}
}

func tierHeader(r *http.Request) string { return r.Header.Get("X-User") }

// Functions after a failed Key may expect a user, so only ByIP is called.
func TestInvalidCredentialsCountByAddressOnly(t *testing.T) {
	withPods(t, func(p *pods) {
		m := p.limits(p.single(),
			noria.Rule{Name: "all", Limit: "1/h"},
			noria.Rule{Name: "user", Limit: "9/h", Key: headerUser},
			noria.Rule{Name: "org", Limit: "9/h", Key: func(r *http.Request) (string, error) { return r.Header["X-User"][0], nil }},
			noria.Rule{Name: "address", Limit: "2/h", Key: noria.ByIP(), Cost: func(r *http.Request) int64 { return int64(len(r.Header["X-User"][:1])) }},
			noria.Rule{Name: "elsewhere", Limit: "1/h", Key: noria.ByIP(), When: func(*http.Request) bool { return false }},
		)
		p.expectStatuses(m, "", 401, 401, 429)
		p.expectStatuses(m, "ann", 200)
		p.check(m.Reset(p.Context(), "address", "192.0.2.1"))
		p.expectStatuses(m, "", 401)
	})
}

func TestGRPCCallsHoldSlotsAndCountCredentials(t *testing.T) {
	withPods(t, func(p *pods) {
		m := p.limits(p.single(),
			noria.Rule{Name: "address", Limit: "3/h", Key: noria.ByIP()}, noria.Rule{Name: "user", Limit: "concurrency 1", Key: headerUser})
		conn := grpctest.Dial(p.T, grpc.NewServer(append(m.GRPC(), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
			time.Sleep(30 * time.Second) // longer than a slot lasts without renewal
			return s.SendMsg(new(emptypb.Empty))
		}))...))
		expect := func(user string, want codes.Code) {
			ctx := metadata.AppendToOutgoingContext(p.Context(), "x-user", user)
			if err := conn.Invoke(ctx, "/shop.Orders/List", new(emptypb.Empty), new(emptypb.Empty)); status.Code(err) != want {
				p.Errorf("call as %q: %v, want %v", user, err, want)
			}
		}
		var first sync.WaitGroup
		first.Go(func() { expect("ann", codes.OK) })
		time.Sleep(20 * time.Second)
		expect("ann", codes.ResourceExhausted)
		first.Wait()
		expect("ann", codes.OK)
		for _, want := range []codes.Code{codes.Unauthenticated, codes.Unauthenticated, codes.Unauthenticated, codes.ResourceExhausted} {
			expect("", want)
		}
	})
}

func TestSlotIsReleasedAfterPanicOrRejection(t *testing.T) {
	withPods(t, func(p *pods) {
		m := p.limits(p.single(), noria.Rule{Name: "slots", Limit: "concurrency 1"}, noria.Rule{Name: "user", Limit: "1/h", Key: headerUser})
		func() {
			defer func() { _ = recover() }()
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			r.Header.Set("X-User", "ann")
			m.HTTP(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("handler") })).ServeHTTP(httptest.NewRecorder(), r)
		}()
		p.expectStatuses(m, "ann", 429)
		p.expectStatuses(m, "bob", 200)
	})
}

// No failure of a rule's functions makes a request free, unless the rule says so.
func TestFailingFunctions(t *testing.T) {
	failing := func(context.Context, string) (string, error) { return "", status.Error(codes.NotFound, "secret") }
	for name, c := range map[string]struct {
		rule noria.Rule
		want int
	}{
		"LimitOf":                 {noria.Rule{LimitOf: failing}, 503},
		"LimitOf, PerProcess":     {noria.Rule{LimitOf: failing, OnOutage: noria.PerProcess}, 503},
		"LimitOf, FailOpen":       {noria.Rule{LimitOf: failing, OnOutage: noria.FailOpen}, 200},
		"LimitOf, dry run":        {noria.Rule{LimitOf: failing, DryRun: true}, 200},
		"invalid limit":           {noria.Rule{LimitOf: func(context.Context, string) (string, error) { return "lots", nil }}, 503},
		"negative cost, FailOpen": {noria.Rule{Cost: func(*http.Request) int64 { return -1 }, OnOutage: noria.FailOpen}, 500},
		"Key, dry run":            {noria.Rule{Key: func(*http.Request) (string, error) { return "", errors.New("no key") }, DryRun: true}, 200},
	} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(p *pods) {
				c.rule.Name, c.rule.Limit = "plan", "9/h"
				if w := serveAs(p.limits(p.single(), c.rule), "ann"); w.Code != c.want || strings.Contains(w.Body.String(), "secret") {
					t.Errorf("%d %s, want %d without the cause", w.Code, w.Body, c.want)
				}
				p.expectLogged(" err=", 1)
			})
		})
	}
}

func TestBlockStopsEveryTier(t *testing.T) {
	for _, limit := range []string{"2/h", "deny"} {
		withPods(t, func(p *pods) {
			m := p.limits(p.single(), noria.Rule{
				Name: "plan", Limit: limit, Key: headerUser, Tier: tierHeader, Tiers: map[string]string{"pro": "10/h", "root": noria.Unlimited},
			})
			p.expectStatuses(m, "pro", 200, 200, 200, 200)
			if w := serveAs(m, "root"); w.Code != http.StatusOK || w.Header().Get("Ratelimit") != "" {
				t.Errorf("an unlimited tier gets %d %v, want 200 without a limit", w.Code, w.Header())
			}
			for _, user := range []string{"pro", "root"} {
				p.check(m.Block(p.Context(), "plan", user, time.Minute))
				p.expectStatuses(m, user, 429)
				if u, err := m.Usage(p.Context(), "plan", user); err != nil || !u.Blocked {
					t.Errorf("the usage of %s is %+v, %v; want it blocked", user, u, err)
				}
			}
			time.Sleep(time.Minute)
			p.expectStatuses(m, "root", 200, 200, 200)
			if u, err := m.Usage(p.Context(), "plan", "pro"); err != nil || u.Limit != "10/h" || u.Remaining != 6 {
				t.Errorf("after the block, the usage is %+v, %v; want 6 of 10/h left", u, err)
			}
		})
	}
}

func TestBlockHoldsWhilePlansAreUnknown(t *testing.T) {
	withPods(t, func(p *pods) {
		m := p.limits(p.single(), noria.Rule{Name: "plan", Limit: "1/h", Key: headerUser, LimitOf: planTable{}.Get, OnOutage: noria.FailOpen})
		p.expectStatuses(m, "outage", 200, 200)
		p.check(m.Block(p.Context(), "plan", "outage", time.Hour))
		p.expectStatuses(m, "outage", 429)
	})
}

func TestActionsThatCannotWorkFail(t *testing.T) {
	withPods(t, func(p *pods) {
		f := p.single()
		m := p.limits(f, noria.Rule{Name: "dry", Limit: "1/h", DryRun: true}, noria.Rule{Name: "slots", Limit: "concurrency 1"})
		for _, rule := range []string{"dry", "slots", "typo"} {
			if err := m.Block(p.Context(), rule, "ann", time.Hour); err == nil || errors.Is(err, noria.ErrNoRule) != (rule == "typo") {
				t.Errorf("Block under %s: %v", rule, err)
			}
		}
		if err := p.limits(f, noria.Rule{Name: "address", Limit: "1/h", Key: noria.ByIP()}).Reset(p.Context(), "address", "ann"); err == nil {
			t.Error("an address rule resets a name")
		}
		p.check(f.Close())
		if u, err := m.Usage(p.Context(), "dry", "ann"); err == nil {
			t.Errorf("the usage is %+v without a cluster, want an error", u)
		}
	})
}

func TestAddressActionsCoverIPv6Network(t *testing.T) {
	withPods(t, func(p *pods) {
		m := p.limits(p.single(), noria.Rule{Name: "address", Limit: "5/h", Key: noria.ByIP()})
		p.check(m.Block(p.Context(), "address", "2001:db8::1", time.Hour))
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.RemoteAddr = "[2001:db8::2]:80"
		if m.HTTP(respondOK).ServeHTTP(w, r); w.Code != http.StatusTooManyRequests {
			t.Errorf("status %d, want 429", w.Code)
		}
	})
}

func TestMistakesAreLoggedOnce(t *testing.T) {
	withPods(t, func(p *pods) {
		m, err := p.single().NewMiddleware(noria.MiddlewareConfig{
			Skip:  []string{"/healthz", "/shop.Orders/List", "/static/*", "GET /healthz", "/users/{id}", "/users/:id"},
			Rules: []noria.Rule{{Name: "plan", Limit: "999/h", Tier: tierHeader, Tiers: map[string]string{"pro": "999/h"}}},
		})
		p.check(err)
		for _, tier := range []string{"", "pro", "Pro", "Pro"} {
			serveAs(m, tier)
		}
		p.expectLogged("Skip matches only exact paths", 4)
		p.expectLogged("unknown tier", 1)
		for i := range 100 {
			serveAs(m, fmt.Sprint(i))
		}
		p.expectLogged("unknown tier", 16)
	})
}

func TestRuleNameConflict(t *testing.T) {
	const message = "two middlewares use"
	for name, c := range map[string]struct {
		other    string
		schedule string // o and n are requests to the old and new middleware, and a dot is a second
		want     int
	}{
		"both stay in use":           {"5/h", "on.on.on.on.on.on.on.on", 1},
		"same limits":                {"100/second", "on.on.on.on.on.on.on.on", 0},
		"replacement":                {"5/h", "o.onononononon.onon.n.n.n.n", 0},
		"replacement, then rollback": {"5/h", "o.n.n.n.n.ono.o.o.o.o", 0},
	} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(p *pods) {
				f := p.single()
				byLetter := map[rune]*noria.Middleware{
					'o': p.limits(f, noria.Rule{Name: "user", Limit: "100/s"}), 'n': p.limits(f, noria.Rule{Name: "user", Limit: c.other}),
				}
				for _, letter := range c.schedule {
					if m := byLetter[letter]; m != nil {
						serveAs(m, "ann")
					} else {
						time.Sleep(time.Second)
					}
				}
				p.expectLogged(message, c.want)
				if got := strings.Count(fmt.Sprint(f.Health()), message); got != c.want {
					t.Errorf("the health is %v, want %d conflicts", f.Health(), c.want)
				}
				serveAs(p.limits(f, noria.Rule{Name: "user", Limit: "7/h"}), "ann")
				if h := f.Health(); len(h.Problems) > 0 {
					t.Errorf("the health is %v after a replacement of both", h)
				}
			})
		})
	}
}

func TestReplacedMiddlewareKeepsSpend(t *testing.T) {
	withPods(t, func(p *pods) {
		f := p.single()
		p.expectStatuses(p.limits(f, noria.Rule{Name: "user", Limit: "2/h"}), "ann", 200, 200, 429)
		p.expectStatuses(p.limits(f, noria.Rule{Name: "user", Limit: "3/h"}), "ann", 200, 429)
	})
}

func TestSyncRuleSurvivesCrash(t *testing.T) {
	testtier.Slow(t)
	for _, rule := range []noria.Rule{
		{Name: "quota", Limit: "quota 1", Key: headerUser},
		{Name: "rate", Limit: "1/d", Key: headerUser, Sync: true, OnOutage: noria.FailClosed},
	} {
		t.Run(rule.Name, func(t *testing.T) { testRuleSurvivesCrash(t, rule) })
	}
}

func testRuleSurvivesCrash(t *testing.T, rule noria.Rule) {
	withPods(t, func(p *pods) {
		hosts := p.add(3)
		fleets := p.startAll(hosts, time.Second)
		p.awaitHealthy(fleets...)
		crashing, staying := p.limits(fleets[2], rule), p.limits(fleets[0], rule)
		for i := range 60 {
			p.expectStatuses(crashing, fmt.Sprint(i), 200)
		}
		p.net.Freeze(hosts[2])
		time.Sleep(20 * time.Second)
		for i := range 60 {
			p.expectStatuses(staying, fmt.Sprint(i), 429)
		}
		p.net.Thaw(hosts[2])
	})
}
