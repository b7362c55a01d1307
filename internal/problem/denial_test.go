package problem

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A denial names the first denying limit and has the longest wait.
func TestDeny(t *testing.T) {
	limit := bucket.Limit{Tokens: 1, Per: time.Second, Burst: 5}
	yes := bucket.Decision{Allowed: true}
	no := func(after time.Duration) bucket.Decision { return bucket.Decision{RetryAfter: after} }
	lost := bucket.Decision{Degraded: true, RetryAfter: time.Hour}
	late := bucket.Decision{Degraded: true, Undecided: true, RetryAfter: time.Second}
	for _, c := range []struct {
		name   string
		onLost bucket.OnLost
		cost   int64
		ds     []bucket.Decision
		want   Denial
		says   string
		names  string
	}{
		{
			"two", bucket.Share, 1,
			[]bucket.Decision{yes, no(time.Second), no(time.Minute)},
			Denial{Main: 1, After: time.Minute},
			`"b" (1/s burst 5) exceeded`, "a b c",
		},
		{
			"one permanent", bucket.Share, 1,
			[]bucket.Decision{no(time.Second), no(bucket.Never)},
			Denial{After: bucket.Never},
			"exceeded", "a b",
		},
		{"permanent", bucket.Share, 1, []bucket.Decision{no(bucket.Never)}, Denial{After: bucket.Never}, "does not refill", "a"},
		{"too much", bucket.Share, 6, []bucket.Decision{no(bucket.Never)}, Denial{After: bucket.Never}, "requested 6", "a"},
		{
			"lost", bucket.Deny, 1,
			[]bucket.Decision{yes, lost},
			Denial{Main: 1, Lost: true, After: time.Minute},
			`"b" could not be checked`, "a degraded-b",
		},
		{"shared", bucket.Share, 1, []bucket.Decision{lost}, Denial{After: time.Hour}, "cannot admit the request on its own", "degraded-a"},
		{
			"undecided", bucket.Share, 1,
			[]bucket.Decision{yes, late},
			Denial{Main: 1, Lost: true, After: time.Second},
			"did not respond in time", "a degraded-b",
		},
		{
			"undecided and denied", bucket.Share, 1,
			[]bucket.Decision{late, no(time.Hour)},
			Denial{Main: 1, After: time.Hour},
			"exceeded", "degraded-a b",
		},
		{
			"lost and too much", bucket.Deny, 6,
			[]bucket.Decision{{Degraded: true, RetryAfter: bucket.Never}},
			Denial{After: bucket.Never},
			"requested 6", "degraded-a",
		},
	} {
		var applied []Applied
		for i, d := range c.ds {
			applied = append(applied, Applied{Name: string(rune('a' + i)), Limit: limit, Decision: d})
		}
		got := Deny(applied, func(int) (bucket.OnLost, int64) { return c.onLost, c.cost })
		var names []string
		for _, m := range applied {
			names = append(names, m.Name)
		}
		says := strings.Contains(got.Detail, c.says)
		got.Detail = ""
		if got != c.want || !says || strings.Join(names, " ") != c.names {
			t.Errorf("%s: %+v, names %v, says %q: %v; want %+v, %s", c.name, got, names, c.says, says, c.want, c.names)
		}
	}
}

// The detail ends with the wait of Retry-After, unless a retry cannot help.
func TestDenyDetail(t *testing.T) {
	const exceeded = `Rate limit "user" (20/m) exceeded: requested 1, remaining 0`
	const unreachable = `Rate limit "user" could not be checked: the node that owns it is unreachable`
	denied := func(name, limit string, wait time.Duration) Applied {
		return Applied{Name: name, Limit: bucket.MustParseLimit(limit), Decision: bucket.Decision{RetryAfter: wait}}
	}
	user := func(wait time.Duration) Applied { return denied("user", "20/m", wait) }
	lost := func(a Applied) Applied {
		a.Decision.Degraded = true
		return a
	}
	for _, c := range []struct {
		met            []Applied
		cost           int64
		header, detail string
	}{
		{[]Applied{user(0)}, 1, "1", exceeded + ". Retry in 1s"},
		{[]Applied{user(2*time.Second + 1)}, 1, "3", exceeded + ". Retry in 3s"},
		{[]Applied{user(3 * time.Second)}, 1, "3", exceeded + ". Retry in 3s"},
		{[]Applied{user(time.Hour - 1)}, 1, "3600", exceeded + ". Retry in 1h"},
		{[]Applied{user(time.Second), user(90 * time.Second)}, 1, "90", exceeded + ". Retry in 1m 30s"},
		{[]Applied{user(724 * time.Hour)}, 1, "2606400", exceeded + ". Retry in 30d 4h"},
		{[]Applied{user(time.Second), user(bucket.Never)}, 1, "86400", exceeded},
		{[]Applied{user(bucket.Never)}, 21, "86400", `Rate limit "user" (20/m) can never admit this request: requested 21, maximum 20`},
		{[]Applied{denied("", "deny", bucket.Never)}, 1, "", `Rate limit "default" blocks all requests`},
		{
			[]Applied{denied("a\"\n", "concurrency 2", time.Second)},
			1, "1",
			`Concurrency limit "a\"\n" (2) exceeded: requested 1, remaining 0. Retry in 1s`,
		},
		{[]Applied{lost(user(time.Second))}, 1, "1", unreachable + ". Retry in 1s"},
		{[]Applied{lost(user(time.Hour))}, 1, "3600", unreachable},
	} {
		got := Deny(c.met, func(int) (bucket.OnLost, int64) { return bucket.Deny, c.cost })
		h := http.Header{}
		WriteHeaders(h, c.met)
		if got.Detail != c.detail || h.Get("Retry-After") != c.header {
			t.Errorf("%s with Retry-After %q, want %s with %q", got.Detail, h.Get("Retry-After"), c.detail, c.header)
		}
	}
}
