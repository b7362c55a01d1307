package rls_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/transport/rls"
)

// expectWait checks that q is denied, and that its first status and Retry-After both have the given wait.
func (d desk) expectWait(q *ratelimitpb.RateLimitRequest, wait time.Duration) {
	d.t.Helper()
	m := d.full(q)
	got := m.GetStatuses()[0].GetDurationUntilReset().AsDuration()
	if !strings.HasPrefix(short(m), "OVER") || got.Round(time.Second) != wait || !strings.Contains(headers(m), fmt.Sprint("Retry-After: ", int((got+time.Second-1)/time.Second))) {
		d.t.Errorf("got %s for %v, want a denial for %v\n%s", short(m), got, wait, headers(m))
	}
}

// Under a sliding window, a denial lasts until enough tokens return, however the request is checked.
func TestSlidingOverride(t *testing.T) {
	atDesk(t, func(_ *testing.T, d desk) {
		d.change("d:user", "user=ann", set("sliding 3 per 1m"))
		for left := 2; left >= 0; left-- {
			d.run([]step{{ask: ask(of("user=ann")), want: fmt.Sprint("OK: OK 3/MINUTE left ", left)}})
			time.Sleep(5 * time.Second)
		}
		d.expectWait(ask(of("user=ann")), 45*time.Second)
		d.expectWait(ask(own(0, of("user=ann"))), 45*time.Second)
		d.expectWait(hits(2, of("user=ann"), own(0, of("user=bob"))), 50*time.Second)
		d.run([]step{{ask: ask(refund(own(1, of("user=ann")))), want: "OK: OK 3/MINUTE left 1"}})
		d.expectWait(hits(2, of("user=ann")), 50*time.Second)  // the oldest token was refunded
		d.expectWait(ask(own(3, of("user=ann"))), time.Minute) // charged in full
	})
}

// Any rejection begins a ban, which then rejects requests with and without hits.
func TestBanOverride(t *testing.T) {
	for name, q := range map[string]*ratelimitpb.RateLimitRequest{
		"hits": ask(of("user=ann")), "no hits": ask(own(0, of("user=ann"))), "mixed": ask(of("user=ann"), own(0, of("user=bob"))),
	} {
		t.Run(name, func(t *testing.T) {
			atDesk(t, func(t *testing.T, d desk) {
				d.change("d:user", "user=ann", set("sliding 1 per 1s ban 10s"))
				admitted := []step{{ask: ask(of("user=ann")), want: "OK: OK 1/SECOND left 0"}}
				d.run(admitted)
				d.expectWait(q, 10*time.Second)
				time.Sleep(4 * time.Second)
				if m := d.full(ask(refund(own(0, of("user=ann"))))); strings.Contains(headers(m), "Retry-After") {
					t.Errorf("a refund got %s\n%s", short(m), headers(m))
				}
				d.expectWait(q, 6*time.Second)
				time.Sleep(7 * time.Second)
				d.run(admitted)
			})
		})
	}
}

// The cost of a served request is charged in full, and begins no ban.
func TestServedCostBeginsNoBan(t *testing.T) {
	atDesk(t, func(t *testing.T, d desk) {
		d.change("d:user", "user=ann", set("sliding 10 per 5s ban 1h"))
		ctx := metadata.AppendToOutgoingContext(t.Context(), rls.CostsHeader, "after")
		for _, want := range []string{"OK: OK 10/5SECOND left 3", "OVER: OVER 10/5SECOND left 0"} {
			if m, err := d.client.ShouldRateLimit(ctx, ask(own(7, of("user=ann")))); err != nil || short(m) != want {
				t.Errorf("got %s, %v; want %s", short(m), err, want)
			}
		}
		time.Sleep(6 * time.Second)
		d.run([]step{{ask: ask(of("user=ann")), want: "OK: OK 10/5SECOND left 9"}})
	})
}
