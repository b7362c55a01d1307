package xds

import (
	"strings"
	"testing"
	"time"

	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/xds/xdstest"
)

func pack(t testing.TB, configs ...*configpb.RateLimitConfig) []*anypb.Any {
	t.Helper()
	all := make([]*anypb.Any, len(configs))
	for i, c := range configs {
		var err error
		if all[i], err = anypb.New(c); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

func TestParseGatewayResources(t *testing.T) {
	rules, err := parseResources(pack(t, append(xdstest.GatewayLimits(3), xdstest.QuotaLimits(1000)...)...))
	if err != nil {
		t.Fatal(err)
	}
	same := func(keys ...string) []descriptors.Entry {
		all := make([]descriptors.Entry, len(keys))
		for i, k := range keys {
			key, value, found := strings.Cut(k, "=")
			if !found {
				value = key
			}
			all[i] = descriptors.Entry{Key: key, Value: value}
		}
		return all
	}
	for _, c := range []struct {
		domain   string
		entries  []descriptors.Entry
		requests uint32 // 0 for no limit
		quota    bool
	}{
		{xdstest.Listener, same(xdstest.Route, "rule-0-match-0=alice"), 3, false},
		{xdstest.Listener, same(xdstest.Route, "masked_remote_address=127.0.0.0/8", "remote_address=127.0.0.1"), 3, false},
		{xdstest.Listener, same(xdstest.Route, "masked_remote_address=127.0.0.0/8"), 0, false},
		{xdstest.Listener, same(xdstest.Route, "rule-2-method"), 4294967295, false},
		{xdstest.Shared, same(xdstest.Shared+"/rule/0", "rule-0-match--1"), 5, false},
		{xdstest.Quota, same("backend_name=default/openai", "model_name_override=large"), 1000, true},
		{xdstest.Quota, same("backend_name=default/openai", "model_name_override=small", "rule-0-x-user-id-match-0=bob"), 100, true},
		{xdstest.Quota, same("backend_name=default/openai", "model_name_override=other"), 10000, true},
		{xdstest.Quota, same("backend_name=default/other", "model_name_override=other"), 0, false},
	} {
		r := rules.Domain(c.domain).Match(c.entries)
		switch {
		case r == nil && c.requests > 0, r != nil && c.requests == 0:
			t.Errorf("%s %v matches %+v, want %d requests", c.domain, c.entries, r, c.requests)
		case r != nil && (r.Requests != c.requests || r.Unit != descriptors.Hour || r.Quota != c.quota):
			t.Errorf("%s %v matches %d requests each %v, quota mode %v; want %d each hour, %v",
				c.domain, c.entries, r.Requests, r.Unit, r.Quota, c.requests, c.quota)
		}
	}
}

// All fields of a resource have an effect.
func TestFields(t *testing.T) {
	limit := func(p *configpb.RateLimitPolicy) *configpb.RateLimitDescriptor {
		return &configpb.RateLimitDescriptor{Key: p.GetName(), RateLimit: p}
	}
	shadow := limit(&configpb.RateLimitPolicy{
		Name: "shadow", Unit: 7, RequestsPerUnit: 2, Replaces: []*configpb.RateLimitReplace{{Name: "free"}},
	})
	shadow.ShadowMode, shadow.DetailedMetric = true, true
	rules, err := parseResources(pack(t, &configpb.RateLimitConfig{Name: "a", Domain: "d", Descriptors: []*configpb.RateLimitDescriptor{
		shadow, limit(&configpb.RateLimitPolicy{Name: "free", Unlimited: true}), limit(&configpb.RateLimitPolicy{Name: "shut", Unit: 5}),
	}}))
	if err != nil {
		t.Fatal(err)
	}
	match := func(key string) *descriptors.Rule {
		return rules.Domain("d").Match([]descriptors.Entry{{Key: key, Value: "v"}})
	}
	if r := match("shadow"); !r.Shadow || r.Unit != descriptors.Week || r.Requests != 2 || len(r.Replaces) != 1 ||
		r.Replaces[0] != "free" || r.Metric([]descriptors.Entry{{Key: "shadow", Value: "v"}}) != "d.shadow_v" {
		t.Errorf("shadow is %+v", r)
	}
	if r := match("free"); !r.Unlimited || r.Name != "free" {
		t.Errorf("free is %+v", r)
	}
	if r := match("shut"); r.Unlimited || r.Requests != 0 || r.Unit != descriptors.Month || r.Bucket.Burst != 0 {
		t.Errorf("shut is %+v", r)
	}
}

func TestErrorsNameTheirDescriptors(t *testing.T) {
	deep := &configpb.RateLimitDescriptor{Key: "k"}
	for range maxDepth {
		deep = &configpb.RateLimitDescriptor{Key: "k", Descriptors: []*configpb.RateLimitDescriptor{deep}}
	}
	below := []*configpb.RateLimitDescriptor{
		{Key: "b", RateLimit: &configpb.RateLimitPolicy{Unit: 9, RequestsPerUnit: 1}},
		{Key: "c", Value: "1"},
		{Key: "c", Value: "1"},
	}
	for _, c := range []struct {
		config *configpb.RateLimitConfig
		want   []string
	}{
		{&configpb.RateLimitConfig{Name: "n"}, []string{"n: domain is"}},
		{&configpb.RateLimitConfig{Name: "n", Domain: "d", Descriptors: []*configpb.RateLimitDescriptor{{}}}, []string{"n: key is"}},
		{
			&configpb.RateLimitConfig{
				Name: "n", Domain: "d", Descriptors: []*configpb.RateLimitDescriptor{{Key: "a", Value: "x", Descriptors: below}},
			},
			[]string{`n: a=x > b: unit is "9": expected second`, "n: a=x > c=1: descriptor c with the value 1 is defined twice"},
		},
		{
			&configpb.RateLimitConfig{Name: "n", Domain: "d", Descriptors: []*configpb.RateLimitDescriptor{deep}},
			[]string{"nested more than 64 deep"},
		},
	} {
		rules, err := parseResources(pack(t, c.config))
		if err == nil || rules != nil {
			t.Errorf("%v is accepted, want %q", c.config, c.want)
			continue
		}
		for _, want := range c.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v is rejected with %v, want %q", c.config, err, want)
			}
		}
	}
	if _, err := parseResources([]*anypb.Any{{TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster"}}); err == nil ||
		!strings.Contains(err.Error(), "resource 1 of 1") {
		t.Errorf("another type is rejected with %v", err)
	}
}

func TestHashIgnoresOrder(t *testing.T) {
	all := pack(t, xdstest.GatewayLimits(3)...)
	back := []*anypb.Any{all[1], all[0]}
	if hashOf(all) != hashOf(back) || hashOf(all) == hashOf(all[:1]) || hashOf(nil) == 0 {
		t.Error("the hash depends on order, or ignores content")
	}
}

func TestRepeatedNackBacksOff(t *testing.T) {
	s := subscription{}
	s.subscribe()
	bad := &discoverypb.DiscoveryResponse{VersionInfo: "2", Resources: pack(t, &configpb.RateLimitConfig{Name: "n"})}
	good := &discoverypb.DiscoveryResponse{VersionInfo: "3", Resources: pack(t, xdstest.GatewayLimits(1)...)}
	for i, seconds := range []int{0, 1, 2, 4, 8, 10, 10} {
		want := time.Duration(seconds) * time.Second
		result := s.receive(bad)
		reply, hold := s.ackOrNack(bad)
		if hold != want || (result.rejected != nil) != (i == 0) || reply.GetErrorDetail() == nil || reply.GetVersionInfo() != "" {
			t.Errorf("time %d: outcome %v, held for %v, want %v; reply %v", i, result, hold, want, reply)
		}
	}
	s.receive(good)
	if reply, hold := s.ackOrNack(good); hold != 0 || reply.GetErrorDetail() != nil || reply.GetVersionInfo() != "3" {
		t.Errorf("a good one is held for %v, reply %v", hold, reply)
	}
	if got := s.receive(bad); got.rejected == nil {
		t.Error("a bad one after a good one is not reported")
	}
	if got := s.receive(good); got.rules == nil {
		t.Error("a good one after a bad one is not reported")
	}
	if got := s.receive(good); got.rules != nil {
		t.Error("what is in use is used again")
	}
	if reply, _ := s.ackOrNack(good); reply.GetErrorDetail() != nil {
		t.Errorf("what is in use is rejected: %v", reply)
	}
}

// Any input is either valid or an error.
func FuzzParse(f *testing.F) {
	for _, r := range pack(f, append(xdstest.GatewayLimits(3), xdstest.QuotaLimits(9)...)...) {
		f.Add(r.GetValue())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseResources([]*anypb.Any{{TypeUrl: TypeURL, Value: b}})
		if (rules == nil) == (err == nil) {
			t.Errorf("rules %v and error %v", rules, err)
		}
	})
}
