package callers_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

// A namesake is a caller from a JWT or proxy header whose ID an API key also has; it gets separate
// buckets. Nearest lists the buckets closest to their limit.

const usedLimits = `
identities: {keys: {file: KEYS}, header: {id: X-User, tier: X-Tier, org: X-Org}, anonymous: allow}
trusted_proxies: [127.0.0.0/8]
limits:
  tokens: {unit: llm_tokens, key: [identity.id, model], tiers: {pro: quota 1000 per day, default: quota 100 per day}}
  org: {key: identity.org, limit: quota 500 per day}
  all: {key: const.all, limit: quota 900 per day}
  slots: {unit: concurrency, key: identity.id, limit: 2}
  ip: {key: client.ip, limit: quota 800 per day}
  team: {key: header.X-Team, limit: quota 700 per day}
routes:
  chat: {path: /, kind: openai, upstreams: ['http://up'], limits: [tokens, org, all]}
  slow: {path: /slow, upstreams: ['http://up'], limits: [slots]}
  web: {path: /web, upstreams: ['http://up'], limits: [ip, team]}
`

// A usageCluster has three nodes. Requests arrive at b, and the Service runs on a. API key ann has
// tier pro and organization acme.
type usageCluster struct {
	*callers.Service
	t            *testing.T
	cluster      *clustertest.Cluster
	gatewayRules *admit.Rules
	sent         int
}

func withUsageCluster(t *testing.T, test func(*testing.T, *usageCluster)) {
	t.Helper()
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "keys: [{sha256: %s, id: ann, tier: pro, org: acme}]",
		identity.HashKey("ann")), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := policy.Parse("noria.yaml", []byte(strings.Replace(usedLimits, "KEYS", strconv.Quote(file), 1)), nil)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		f := &usageCluster{t: t, cluster: clustertest.Start(t, "a", "b", "c")}
		rulesAt := func(node string) *admit.Rules {
			rules, err := admit.New(admit.Config{Policy: p}.At(f.cluster.Node(node)))
			if err != nil {
				t.Fatal(err)
			}
			return rules
		}
		f.gatewayRules = rulesAt("b")
		if f.Service, err = callers.New(callers.Config{Node: f.cluster.Node("a"), Rules: rulesAt("a")}); err != nil {
			t.Fatal(err)
		}
		test(t, f)
	})
}

// send checks a request as a gateway would. line holds HEADER=VALUE pairs, path, model, cost, and
// hold to reserve.
func (f *usageCluster) send(line string) {
	f.t.Helper()
	r, words := httptest.NewRequestWithContext(f.t.Context(), http.MethodPost,
		"/", nil), map[string]string{"path": "/", "model": "m", "cost": "1"}
	for word := range strings.FieldsSeq(line) {
		name, value, _ := strings.Cut(word, "=")
		words[name] = value
		r.Header.Set("X-"+name, value)
	}
	r.RemoteAddr, r.URL.Path = "127.0.0.1:4711", words["path"]
	var q admit.Request
	v := f.gatewayRules.Current()
	on := v.Policy.Routing(r.Host, r.Method, r.URL, r.Header, false)
	err := q.Identify(v, on.Route, v.AttributesOf(on, r), r)
	q.Attributes.Model = words["model"]
	if err = errors.Join(err, q.Resolve(f.t.Context())); err != nil {
		f.t.Fatal(err)
	}
	first := &q.Verdict.Limits[0]
	first.Request.Cost, _ = strconv.ParseInt(words["cost"], 10, 64)
	if _, isHeld := words["hold"]; isHeld || first.Unit == verdict.Slots {
		f.sent++
		first.Request.Reserve, first.Request.ID = time.Minute, strconv.Itoa(f.sent)
	}
	if _, err := q.Verdict.Decide(f.t.Context(), f.cluster.Node("b"), 0); err != nil {
		f.t.Fatal(err)
	}
}

func (f *usageCluster) set(action callers.Action, limit, part, amount string) {
	f.t.Helper()
	name, value, _ := strings.Cut(part, "=")
	c := callers.Change{Action: action, Limit: limit, For: map[string]string{name: value}, Amount: amount}
	if action == callers.Grant {
		c.ID = "ticket"
	}
	if _, err := f.Change(f.t.Context(), "root", c); err != nil {
		f.t.Fatal(err)
	}
}

func usageLine(l callers.LimitUsage) string {
	return fmt.Sprintf("%s[%s] %s: %d+%d, %d of %d left", l.Limit, keyparts.Join(l.Parts), l.From, l.Spent, l.Reserved, l.Left, l.Size)
}

// want compares q's tier, limits, rejections and note excerpts with the given lines.
func (f *usageCluster) want(q callers.UsageQuery, want ...string) callers.Usage {
	f.t.Helper()
	u, err := f.Usage(f.t.Context(), q)
	if err != nil {
		f.t.Fatal(err)
	}
	var got []string
	if u.TierFrom != "" {
		got = append(got, u.Tier+" by "+u.TierFrom)
	}
	for _, l := range u.Limits {
		got = append(got, usageLine(l))
	}
	for _, r := range u.Refusals {
		got = append(got, fmt.Sprintf("%s rejected %s %dx by %s: %d > %d", r.Node, r.Caller, r.Count, r.Limit, r.Needed, r.Left))
	}
	for _, note := range u.Notes {
		if i := len(got); i < len(want) && strings.Contains(note, strings.Trim(want[i], "()")) {
			note = want[i]
		}
		got = append(got, note)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		f.t.Errorf("usage of %+v (-want +got):\n%s", q, diff)
	}
	return u
}

const noteOfHidden = "(ip (by client.ip); team (by header.X-Team)"

func TestUsageOfCaller(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		f.want(callers.UsageQuery{Name: "ann"}, "pro by api key",
			"tokens[identity.id=ann] tier pro: 0+0, 1000 of 1000 left", "org[identity.org=acme] policy: 0+0, 500 of 500 left",
			"all[] policy: 0+0, 900 of 900 left", "slots[identity.id=ann] policy: 0+0, 2 of 2 left", noteOfHidden)
		for _, line := range []string{
			"model=big cost=900", "model=big cost=60 hold", "model=small cost=5", "model=big cost=50", "model=big cost=70", "path=/slow",
		} {
			f.send("api-key=ann " + line)
		}
		f.send("user=anna org=acme cost=7")
		u := f.want(callers.UsageQuery{Name: "ann"}, "pro by api key",
			"tokens[identity.id=ann model=big] tier pro: 900+60, 40 of 1000 left",
			"tokens[identity.id=ann model=small] tier pro: 5+0, 995 of 1000 left",
			"org[identity.org=acme] policy: 4+0, 496 of 500 left", "all[] policy: 4+0, 896 of 900 left",
			"slots[identity.id=ann] policy: 0+1, 1 of 2 left",
			"b rejected ann 2x by tokens: 70 > 40", noteOfHidden)
		if at := u.Limits[0].Resets; at == nil || !at.Equal(time.Now().Truncate(24*time.Hour).Add(24*time.Hour)) {
			t.Errorf("the quota resets at %v, want the next midnight", at)
		}
		f.want(callers.UsageQuery{Name: "ann", For: map[string]string{"model": "small"}}, "pro by api key",
			"tokens[identity.id=ann model=small] tier pro: 5+0, 995 of 1000 left")
		f.want(callers.UsageQuery{Name: "acme"}, "org[identity.org=acme] policy: 4+0, 496 of 500 left",
			"all[] policy: 4+0, 896 of 900 left")
		for _, name := range []string{"an", "tokens", "3:ann"} {
			f.want(callers.UsageQuery{Name: name}, "(is unknown:)")
		}
	})
}

// Usage reflects a new limit before any request uses it.
func TestUsageFollowsChanges(t *testing.T) {
	withUsageCluster(t, func(_ *testing.T, f *usageCluster) {
		f.send("api-key=ann cost=800")
		want := func(line string) {
			f.t.Helper()
			f.want(callers.UsageQuery{Name: "ann", Limit: "tokens"}, "pro by api key", "tokens[identity.id=ann model=m] "+line)
		}
		f.set(callers.Set, "tokens", "identity.id=ann", "quota 300 per day")
		want("override: 800+0, 0 of 300 left")
		f.set(callers.Grant, "tokens", "identity.id=ann", "600")
		want("override: 800+0, 100 of 900 left")
		f.set(callers.Set, "tokens", "identity.id=ann", "deny")
		want("override: 800+0, 0 of 0 left")
		f.set(callers.Remove, "tokens", "identity.id=ann", "")
		want("tier pro: 800+0, 800 of 1600 left")
		f.set(callers.Set, "org", "identity.org=spam", "deny")
		f.want(callers.UsageQuery{Name: "spam", Limit: "org"}, "org[identity.org=spam] override: 0+0, 0 of 0 left")
	})
}

// Hashed and masked names are found, as are callers without API keys.
func TestUsageOfOtherNames(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		long := strings.Repeat("x", 49)
		for _, line := range []string{
			"user=bob", "user=bob tier=pro", "user=ann cost=3", "user=" + long + " tier=pro org=acme cost=9",
			"path=/web forwarded-for=2001:db8::1 team=blue",
		} {
			f.send(line)
		}
		f.want(callers.UsageQuery{Name: "bob", Limit: "tokens"}, "pro by last seen",
			"tokens[identity.id=bob model=m] tier pro: 2+0, 998 of 1000 left")
		f.want(callers.UsageQuery{Name: "bob", Limit: "tokens", Tier: "free"}, "free by given",
			"tokens[identity.id=bob model=m] tier default: 2+0, 98 of 100 left")
		f.want(callers.UsageQuery{Name: "new", Limit: "tokens", Tier: "pro"}, "pro by given",
			"tokens[identity.id=new] tier pro: 0+0, 1000 of 1000 left", "(would apply)")
		f.want(callers.UsageQuery{Name: "ann", Limit: "tokens"}, "pro by api key",
			"tokens[identity.namesake=ann model=m] tier default: 3+0, 97 of 100 left",
			"tokens[identity.id=ann] tier pro: 0+0, 1000 of 1000 left", "(different callers)")
		f.want(callers.UsageQuery{Name: "2001:db8::99", Limit: "ip"}, "ip[client.ip=2001:db8::] policy: 1+0, 799 of 800 left")
		for name, want := range map[string]string{long: "tier pro: 9+0, 991 of 1000 left", "blue": "policy: 1+0, 699 of 700 left"} {
			u, err := f.Usage(t.Context(), callers.UsageQuery{Name: name})
			var lines []string
			for _, l := range u.Limits {
				if line := usageLine(l); strings.Contains(line, ".sha256=") && l.Spent > 0 {
					lines = append(lines, line)
				}
			}
			if err != nil || len(lines) != 1 || !strings.HasSuffix(lines[0], want) {
				t.Errorf("hashed buckets of %s: %q, %v, want one with %s", name, lines, err, want)
			}
		}
	})
}

// A shared limit's rejection appears only under the rejected caller or address.
func TestUsageShowsSharedLimitRejections(t *testing.T) {
	withUsageCluster(t, func(_ *testing.T, f *usageCluster) {
		f.send("api-key=ann")
		f.set(callers.Set, "all", "identity.tier=default", "deny")
		f.send("user=bob tier=default")
		f.want(callers.UsageQuery{Name: "bob", Limit: "all"}, "default by last seen",
			"all[] override: 1+0, 0 of 0 left", "b rejected bob 1x by all: 1 > 0")
		f.want(callers.UsageQuery{Name: "ann", Limit: "all"}, "pro by api key", "all[] policy: 1+0, 899 of 900 left")
	})
}

// An unresponsive member delays the response only once.
func TestUsageNamesGaps(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		for i := range 60 {
			f.send(fmt.Sprintf("api-key=ann model=m%d cost=%d", i, i+1))
		}
		u, err := f.Usage(t.Context(), callers.UsageQuery{Name: "ann", Limit: "tokens"})
		if err != nil || len(u.Limits) != 50 || u.Limits[0].Spent != 60 || u.Limits[49].Spent != 11 ||
			!strings.Contains(fmt.Sprint(u.Notes), "60 buckets of tokens") {
			t.Errorf("%d buckets with the notes %q, %v, want the emptiest 50 of 60", len(u.Limits), u.Notes, err)
		}
		f.cluster.Freeze("c")
		defer f.cluster.Thaw("c")
		began := time.Now()
		u, err = f.Usage(t.Context(), callers.UsageQuery{Name: "ann", Limit: "tokens"})
		if notes := fmt.Sprint(u.Notes); err != nil || len(u.Limits) == 0 || !strings.Contains(notes, "member c") ||
			!strings.Contains(notes, "of 1024 partitions") {
			t.Errorf("%d buckets with the notes %s, %v", len(u.Limits), notes, err)
		}
		if took := time.Since(began); took >= time.Second {
			t.Errorf("the response took %v of simulated time, want less than a second", took)
		}
	})
}

func TestUsageRejectsBadQueries(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		for want, q := range map[string]callers.UsageQuery{
			"no caller specified": {Tier: "pro"},
			"unknown limit":       {Name: "ann", Limit: "token"},
			"has no part":         {For: map[string]string{"identity.name": "ann"}},
			"expected at most":    {Name: strings.Repeat("x", 10_000)},
		} {
			if _, err := f.Usage(t.Context(), q); !errors.Is(err, callers.ErrRequest) || !strings.Contains(err.Error(), want) {
				t.Errorf("the error is %v, want one with %q", err, want)
			}
		}
	})
}

func TestOverview(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		for i := range 20 {
			f.send(fmt.Sprintf("user=u%d cost=%d", i, 3*i+1))
		}
		f.send("user=bob tier=pro cost=900")
		f.send("user=bob tier=pro cost=900")
		f.set(callers.Grant, "tokens", "identity.id=u19", "900")
		want := func(requests, rejections int64) {
			t.Helper()
			o, err := f.Overview(t.Context())
			if err != nil || len(o.Limits) != 6 || len(o.Notes) > 0 {
				t.Fatalf("%+v, %v", o, err)
			}
			l := o.Limits[0]
			got := fmt.Sprint(l.Limit, l.Key, l.Amounts, l.Overrides, l.Requests, l.Refusals)
			for _, b := range l.Nearest {
				got += fmt.Sprintf(" %s:%d", b.Parts[0].Value, b.Left)
			}
			amounts := map[string]string{"default": "quota 100 per day", "pro": "quota 1000 per day"}
			if want := fmt.Sprint("tokens", []string{"identity.id", "model"}, amounts, 1, requests, rejections) +
				" bob:100 u18:45 u17:48 u16:51 u15:54"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		want(22, 1)
		time.Sleep(55 * time.Second)
		want(22, 1)
		time.Sleep(6 * time.Second)
		want(0, 0)
	})
}

// The new key would take over the token caller's buckets.
func TestKeyOfSeenCallerWarns(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		f.send("User=kim")
		for id, warns := range map[string]bool{"kim": true, "tom": false} {
			made, err := f.CreateKey(t.Context(), "root", callers.KeyRequest{ID: id})
			if got := strings.Contains(fmt.Sprint(made.Warnings), "identities.shared_ids"); err != nil || got != warns {
				t.Errorf("%s: %v, %v", id, made.Warnings, err)
			}
		}
	})
}

func TestUsageOfRevokedCaller(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		made, err := f.CreateKey(t.Context(), "root", callers.KeyRequest{ID: "kim"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.RevokeKey(t.Context(), "root", callers.Revocation{ID: "kim"}); err != nil {
			t.Fatal(err)
		}
		if u, err := f.Usage(t.Context(), callers.UsageQuery{Name: "kim"}); len(u.Notes) != 1 ||
			!strings.Contains(u.Notes[0], made.Key.Name+" is revoked") {
			t.Errorf("got %v, %v; want a note about the key", u.Notes, err)
		}
	})
}
