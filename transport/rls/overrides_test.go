package rls_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/rls"
)

const overridableRules = `
domain: d
descriptors:
  - {key: user, rate_limit: &two {unit: hour, requests_per_unit: 2}, descriptors: [{key: path, rate_limit: *two}]}
  - {key: free, rate_limit: {unlimited: true}}
  - {key: closed, rate_limit: {name: closed, unit: day, requests_per_unit: 0}}
  - {key: trial, shadow_mode: true, rate_limit: *two}
  - {key: own, quota_mode: true, rate_limit: *two}
  - {key: pool, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 0}}
  - {key: dir, value: /files/*, share_threshold: true, rate_limit: *two}
---
domain: fixed
algorithm: fixed_window
descriptors: [{key: user, rate_limit: {unit: minute, requests_per_unit: 2}}]
`

// An adminFixture adds a callers.Service for changing the limits in overridableRules.
type adminFixture struct {
	*fixture
	callers *callers.Service
	traffic *telemetry.Traffic
	holder  *cluster.Node
}

func withAdmin(t *testing.T, test func(t *testing.T, d adminFixture)) {
	t.Helper()
	withAdminSetup(t, clustertest.Setup{}, test)
}

func withAdminSetup(t *testing.T, setup clustertest.Setup, test func(t *testing.T, d adminFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n, read := clustertest.StartWith(t, setup, "a").Node("a"), rules(t, overridableRules)
		policy, err := admit.New(admit.Config{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := callers.New(callers.Config{Node: n, Rules: policy, Descriptors: func() *descriptors.Rules { return read }})
		if err != nil {
			t.Fatal(err)
		}
		config := rls.Config{Limiter: n, Ledger: n.Ledger(), Traffic: n.Traffic(), Rules: read}
		test(t, adminFixture{newFixtureWith(t, n, config), s, n.Traffic(), n})
	})
}

// try applies c to the rule for the part key=value.
func (d adminFixture) try(rule, part string, c callers.Change) error {
	key, value, _ := strings.Cut(part, "=")
	c.Limit, c.For = rule, map[string]string{key: value}
	_, err := d.callers.Change(d.t.Context(), "support", c)
	return err
}

// change is try for a change that must succeed.
func (d adminFixture) change(rule, part string, c callers.Change) {
	d.t.Helper()
	if err := d.try(rule, part, c); err != nil {
		d.t.Fatal(err)
	}
}

func set(amount string) callers.Change { return callers.Change{Action: callers.Set, Amount: amount} }

func TestRuntimeOverrides(t *testing.T) {
	const lifted = "OK left 4294967295"
	long := "path=" + strings.Repeat("x", 600)
	for name, c := range map[string]struct {
		rule, part, amount string
		steps              []step
	}{
		"raises": {"d:user", "user=ann", "50/m", []step{
			{req: req(desc("user=ann")), want: "OK: OK 50/MINUTE left 49"},
			{req: req(desc("user=bob")), want: "OK: OK 2/HOUR left 1"},
			{req: req(desc("user=ann", "path=/")), want: "OK: OK 2/HOUR left 1"},
			{req: inDomain("fixed", desc("user=ann")), want: "OK: OK 2/MINUTE left 1"},
			{req: hits(49, desc("user=ann")), want: "OK: OK 50/MINUTE left 0"},
			{req: req(desc("user=ann")), want: "OVER: OVER 50/MINUTE left 0"},
			{req: req(refund(withHits(9, desc("user=ann")))), want: "OK: OK 50/MINUTE left 9"},
		}},
		"denies": {"d:user", "user=ann", "deny", []step{
			{req: req(desc("user=ann"), desc("user=bob")), want: "OVER: OVER 0/HOUR left 0 | OK 2/HOUR left 2"},
			{req: req(withHits(0, desc("user=ann"))), want: "OVER: OVER 0/HOUR left 0"},
			{req: req(withLimit(7, typepb.RateLimitUnit_DAY, desc("user=ann"))), want: "OK: OK 7/DAY left 6"},
		}},
		"lifts": {"d:user", "user=ann", "unlimited", []step{{req: hits(9, desc("user=ann")), want: "OK: " + lifted}}},
		"limits the unlimited": {
			"d:free", "free=ann", "3/s", []step{{req: req(desc("free=ann"), desc("free=bob")), want: "OK: OK 3/SECOND left 2 | " + lifted}},
		},
		"denies the unlimited": {"d:free", "free=ann", "deny", []step{{req: req(desc("free=ann")), want: "OVER: OVER 0/SECOND left 0"}}},
		"opens the closed": {"closed@d", "closed=ann", "3/d", []step{
			{req: req(desc("closed=ann")), want: "OK: OK closed 3/DAY left 2"},
			{req: req(desc("closed=bob")), want: "OVER: OVER closed 0/DAY left 0"},
		}},
		"a shadow never denies": {"d:trial", "trial=ann", "deny", []step{{req: req(desc("trial=ann")), want: "OK: OK 0/HOUR left 0"}}},
		"a lifted quota has room": {"d:own", "own=ann", "unlimited", []step{
			{req: req(desc("own=ann"), desc("pool=a")), want: "OK: " + lifted + " | OVER 0/HOUR left 0"},
		}},
		"a denied quota is used up": {"d:own", "own=ann", "deny", []step{
			{req: req(desc("own=ann"), desc("own=all")), want: "OK: OVER 0/HOUR left 0 | OK 2/HOUR left 1"},
			{req: req(desc("own=ann"), desc("pool=a")), want: "OVER: OVER 0/HOUR left 0 | OVER 0/HOUR left 0"},
		}},
		"a shared threshold": {"d:dir=/files/*", "dir=/files/*", "9/h", []step{
			{req: req(desc("dir=/files/a")), want: "OK: OK 9/HOUR left 8"},
			{req: req(desc("dir=/files/b")), want: "OK: OK 9/HOUR left 7"},
		}},
		"each bucket, also with a hashed key": {"d:user,path", "user=ann", "9/h", []step{
			{
				req:  req(desc("user=ann", "path=/"), desc("user=ann", long), desc("user=bob", long)),
				want: "OK: OK 9/HOUR left 8 | OK 9/HOUR left 8 | OK 2/HOUR left 1",
			},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withAdmin(t, func(_ *testing.T, d adminFixture) {
				d.change(c.rule, c.part, set(c.amount))
				d.run(c.steps)
			})
		})
	}
}

// current_limit and the headers reflect the override.
func TestRuntimeOverrideInResponse(t *testing.T) {
	withAdmin(t, func(t *testing.T, d adminFixture) {
		for i, c := range []struct {
			amount, want string
			size         int
		}{
			{"50/m burst 10", "50/MINUTE", 10},
			{"5/90s", "5/90SECOND", 5},
			{"5/100ms", "50/SECOND", 5},
			{"5/1500ms", "5/UNKNOWN", 5},
			{"window 5 per 2h", "5/2HOUR", 5},
			{"quota 5 per hour", "5/HOUR", 5},
			{"quota 5 per day", "5/DAY", 5},
			{"quota 5 per week", "5/WEEK", 5},
			{"quota 5 per month", "5/MONTH", 5},
			{"quota 5 per year", "5/YEAR", 5},
			{"quota 5", "5/UNKNOWN", 5},
		} {
			user := fmt.Sprint("user=", i)
			d.change("d:user", user, set(c.amount))
			m := d.call(req(desc(user)))
			if got, want := summarize(m), fmt.Sprintf("OK: OK %s left %d", c.want, c.size-1); got != want {
				t.Errorf("%s: response %q, want %q", c.amount, got, want)
			}
			if want := fmt.Sprintf("RateLimit-Limit: %d\nRateLimit-Remaining: %d", c.size, c.size-1); !strings.Contains(headers(m), want) {
				t.Errorf("%s: headers\n%s\nwant\n%s", c.amount, headers(m), want)
			}
		}
		d.change("d:user", "user=ann", set("deny"))
		if status := d.post(http.MethodPost,
			`{"domain":"d","descriptors":[{"entries":[{"key":"user","value":"ann"}]}]}`); status != http.StatusTooManyRequests {
			t.Errorf("status %d at /json under deny, want 429", status)
		}
	})
}

// Grants expire with their window, and overrides on their own. Spend survives both.
func TestOverridesAndGrantsExpire(t *testing.T) {
	withAdmin(t, func(_ *testing.T, d adminFixture) {
		ann := func(n uint32) *ratelimitpb.RateLimitRequest {
			q := hits(n, desc("user=ann"))
			q.Domain = "fixed"
			return q
		}
		d.run([]step{{req: ann(2), want: "OK: OK 2/MINUTE left 0"}})
		d.change("fixed:user", "user=ann", callers.Change{Action: callers.Grant, Amount: "3", ID: "ticket-1"})
		d.run([]step{{req: ann(1), want: "OK: OK 5/MINUTE left 2"}})
		d.change("fixed:user", "user=ann", callers.Change{Action: callers.Set, Amount: "window 10 per 1m", Until: "10s"})
		d.run([]step{
			{req: ann(1), want: "OK: OK 13/MINUTE left 9"},
			{sleep: 10 * time.Second},
			{req: ann(1), want: "OK: OK 5/MINUTE left 0"},
			{sleep: time.Minute},
			{req: ann(1), want: "OK: OK 2/MINUTE left 1"},
		})
	})
}

func TestIneffectiveChangesAreRejected(t *testing.T) {
	withAdmin(t, func(t *testing.T, d adminFixture) {
		for _, c := range []struct{ rule, part, amount, want string }{
			{"user", "user=ann", "5/m", "d:user"},
			{"d:user", "tier=pro", "5/m", `has no part "tier"`},
			{"d:user", "user=ann", "5/m queue 5", "has a queue"},
			{"d:user", "user=ann", "concurrency 5", "counts requests"},
			{"d:dir=/files/*", "dir=/files/a", "5/m", "share one bucket"},
		} {
			if err := d.try(c.rule, c.part, set(c.amount)); !errors.Is(err, callers.ErrRequest) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: error %v", c, err)
			}
		}
	})
}

// Shadow denials count as rejections. Costs sent after the response do not count.
func TestTrafficOfRules(t *testing.T) {
	withAdmin(t, func(t *testing.T, d adminFixture) {
		for range 3 {
			d.call(req(desc("user=ann"), desc("free=ann"), desc("unknown=ann")))
			d.call(req(desc("trial=ann"), desc("pool=a")))
			d.call(req(desc("pool=a"), desc("own=all"), refund(desc("user=bob"))))
		}
		if _, err := d.client.ShouldRateLimit(metadata.AppendToOutgoingContext(t.Context(), rls.CostsHeader,
			"200:via_upstream"), hits(5, desc("user=ann"))); err != nil {
			t.Fatal(err)
		}
		d.call(hits(3, desc("trial=ann")))
		want := map[string]telemetry.Tally{
			"d:user": {Requests: 3, Refusals: 1}, "d:free": {Requests: 3}, "d:trial": {Requests: 4, Refusals: 1},
			"d:pool": {Requests: 6, Refusals: 4}, "d:own": {Requests: 3, Refusals: 1},
		}
		if diff := cmp.Diff(want, d.traffic.Tallies()); diff != "" {
			t.Errorf("traffic (-want +got):\n%s", diff)
		}
	})
}

// usage returns one line per bucket and rejection.
func (d adminFixture) usage(q callers.UsageQuery) (lines []string) {
	d.t.Helper()
	u, err := d.callers.Usage(d.t.Context(), q)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, l := range u.Limits {
		lines = append(lines, fmt.Sprintf("%s %s: %s by %s, spent %d, left %d",
			l.Limit, keyparts.Join(l.Parts), l.Amount, l.From, l.Spent, l.Left))
	}
	for _, r := range u.Refusals {
		lines = append(lines, fmt.Sprintf("%s %s: %d rejected, needed %d, left %d: %s",
			r.Limit, keyparts.Join(r.Parts), r.Count, r.Needed, r.Left, r.Reason))
	}
	return lines
}

func TestUsageAndReset(t *testing.T) {
	withAdmin(t, func(t *testing.T, d adminFixture) {
		d.change("d:user", "user=ann", set("5/h"))
		for _, q := range []*ratelimitpb.RateLimitRequest{
			hits(2, desc("user=ann"), desc("user=ann", "path=/a"), desc("user=bob", "path=/a")),
			req(desc("user=ann", "path=/b")),
			req(desc("closed=ann")),
			hits(4, desc("user=ann")),
		} {
			d.call(q)
			time.Sleep(time.Millisecond)
		}
		want := []string{
			"d:user user=ann: 5/h by override, spent 2, left 3",
			"d:user,path user=ann path=/a: 2/h by policy, spent 2, left 0",
			"d:user,path user=ann path=/b: 2/h by policy, spent 1, left 1",
			"closed@d closed=ann: deny by policy, spent 0, left 0",
			"fixed:user user=ann: window 2 per 1m by policy, spent 0, left 2",
			"d:user user=ann: 1 rejected, needed 4, left 3: Rate limit exceeded",
			"closed@d closed=ann: 1 rejected, needed 1, left 0: Rate limit blocks all requests",
		}
		if diff := cmp.Diff(want, d.usage(callers.UsageQuery{Name: "ann"})); diff != "" {
			t.Errorf("usage (-want +got):\n%s", diff)
		}
		d.change("d:user,path", "user=ann", callers.Change{Action: callers.Reset})
		d.run([]step{{
			req: req(withHits(0, desc("user=ann")), withHits(0, desc("user=ann", "path=/a")),
				withHits(0, desc("user=ann", "path=/b")), withHits(0, desc("user=bob", "path=/a"))),
			want: "OVER: OK 5/HOUR left 3 | OK 2/HOUR left 2 | OK 2/HOUR left 2 | OVER 2/HOUR left 0",
		}})
	})
}
