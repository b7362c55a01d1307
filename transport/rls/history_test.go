package rls_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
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

// A limit without room for bans counts as exceeded, in its own mode, because Envoy would admit the request after an error.
func TestBansFull(t *testing.T) {
	atDeskWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.MaxKeys = 80 }}, func(t *testing.T, d desk) {
		for _, rule := range []string{"user", "trial", "own"} {
			d.change("d:"+rule, rule+"=new", set("3/h ban 1h"))
		}
		d.change("d:own", "own=old", set("3/h ban 1h"))
		d.change("d:user", "user=spent", set("1/h ban 1h"))
		d.full(ask(of("user=spent"), of("own=old")))
		for i := range 10 {
			part := fmt.Sprint("own=", i)
			d.change("d:own", part, set("3/h ban 1h"))
			for range 4 {
				d.full(ask(of(part)))
			}
		}
		d.run([]step{
			{ask: ask(of("own=old"), of("own=new")), want: "OK: OK 3/HOUR left 1 | OVER 3/HOUR left 0"},
			{ask: ask(of("own=new"), of("own=old")), want: "OK: OVER 3/HOUR left 0 | OK 3/HOUR left 0"},
		})
		for i := range 30 { // up to the bound of the whole node
			r := bucket.Request{Key: fmt.Sprint(i), Limit: bucket.MustParseLimit(fmt.Sprint(10+i, "/h"))}
			if err := d.holder.Block(t.Context(), r, time.Hour); err != nil {
				t.Fatal(err)
			}
		}
		d.expectWait(ask(of("user=new"), of("user=bob")), time.Second)
		d.expectWait(ask(own(0, of("user=spent"))), time.Hour)
		d.run([]step{
			{ask: hits(2, of("trial=new"), of("user=bob")), want: "OK: OK 3/HOUR left 0 | OK 2/HOUR left 0"},
			{ask: ask(of("trial=new"), of("user=bob")), want: "OVER: OK 3/HOUR left 0 | OVER 2/HOUR left 0"},
		})
		for part, want := range map[string]bool{"user=new": true, "own=new": true, "trial=new": false, "user=bob": false} {
			if body := string(d.full(ask(of(part))).GetRawBody()); strings.Contains(body, "--max-keys") != want {
				t.Errorf("%s has the body %q; should name the bound: %t", part, body, want)
			}
		}
	})
}

type fullNode struct{ *cluster.Node }

func (fullNode) Check(context.Context, bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{}, bucket.ErrFull
}

// A full store rejects under a limit with a ban, and is an error under other limits.
func TestStoreFull(t *testing.T) {
	atDesk(t, func(t *testing.T, d desk) {
		d.change("d:user", "user=ann", set("3/h ban 1h"))
		d.rig = newRigWith(t, d.holder, rls.Config{Limiter: fullNode{d.holder}, Ledger: d.holder.Ledger(), Rules: rules(t, amendable)})
		d.expectWait(ask(of("user=ann")), time.Second)
		if m, err := d.client.ShouldRateLimit(t.Context(), ask(of("user=bob"))); err == nil {
			t.Errorf("got %s, want an error", short(m))
		}
	})
}
