package rls_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/noriahq/noria/cluster/clustertest"
)

// A userCase is a behavior documented by envoyproxy/ratelimit, or specific to Noria if marked "ours".
type userCase struct {
	name  string
	rules string // the descriptors of the domain d
	steps []step
}

func matchingCases() []userCase {
	const perIP = "- key: ip\n  rate_limit: {unit: minute, requests_per_unit: 2}\n- key: ip\n  value: 10.0.0.5\n  rate_limit: {unit: minute, requests_per_unit: 0}\n"
	const nested = `
- key: kind
  value: marketing
  descriptors:
    - key: to
      rate_limit: {unit: day, requests_per_unit: 1}
- key: to
  rate_limit: {unit: day, requests_per_unit: 3}
`
	const both = "- key: a\n  rate_limit: {unit: hour, requests_per_unit: 5}\n  descriptors:\n  - {key: b, rate_limit: {unit: hour, requests_per_unit: 3}}\n"
	const files = `
- {key: path, value: /files/big, rate_limit: {unit: hour, requests_per_unit: 1}}
- {key: path, value: /files/*, rate_limit: {unit: hour, requests_per_unit: 2}}
- {key: path, value: /f*, rate_limit: {unit: hour, requests_per_unit: 3}}
- {key: path, value: /users/*/photo, rate_limit: {unit: hour, requests_per_unit: 4}}
- {key: path, rate_limit: {unit: hour, requests_per_unit: 5}}
`
	return []userCase{
		{
			"a value has its limit and another value none",
			"- {key: db, value: users, rate_limit: {unit: second, requests_per_unit: 500}}\n",
			[]step{
				{req: req(desc("db=users")), want: "OK: OK 500/SECOND left 499"},
				{req: req(desc("db=orders")), want: "OK: OK"},
			},
		},
		{"a key without a value has a bucket for each value", perIP, []step{
			{req: req(desc("ip=10.0.0.1")), want: "OK: OK 2/MINUTE left 1"},
			{req: req(desc("ip=10.0.0.1")), want: "OK: OK 2/MINUTE left 0"},
			{req: req(desc("ip=10.0.0.1")), want: "OVER: OVER 2/MINUTE left 0"},
			{req: req(desc("ip=10.0.0.2")), want: "OK: OK 2/MINUTE left 1"},
		}},
		{"key with value comes before key alone, and 0 lets nothing through", perIP, []step{
			{req: req(desc("ip=10.0.0.5")), want: "OVER: OVER 0/MINUTE left 0", times: 2},
		}},
		{"nested descriptors", nested, []step{
			{req: req(desc("kind=marketing", "to=1")), want: "OK: OK 1/DAY left 0"},
			{req: req(desc("kind=marketing", "to=1")), want: "OVER: OVER 1/DAY left 0"},
			{req: req(desc("kind=marketing", "to=2")), want: "OK: OK 1/DAY left 0"},
			{req: req(desc("kind=invoice", "to=2")), want: "OK: OK"},
			{req: req(desc("to=1")), want: "OK: OK 3/DAY left 2"},
		}},
		{
			"a descriptor that is deeper than the limit does not match it", both,
			[]step{{req: req(desc("a=1", "b=1", "c=1"), desc("a=1", "c=1")), want: "OK: OK | OK"}},
		},
		{
			"a descriptor that is less deep than the limit does not match it", nested,
			[]step{{req: req(desc("kind=marketing")), want: "OK: OK"}},
		},
		{"limits at two depths are independent", both, []step{
			{req: req(desc("a=1")), want: "OK: OK 5/HOUR left 4"},
			{req: req(desc("a=1", "b=1")), want: "OK: OK 3/HOUR left 2"},
			{req: req(desc("a=1")), want: "OK: OK 5/HOUR left 3"},
		}},
		{"the order of entries counts", both, []step{{req: req(desc("b=1", "a=1")), want: "OK: OK"}}},
		{"capital letters count", perIP, []step{{req: req(desc("IP=10.0.0.1")), want: "OK: OK"}}},
		{"no entries match nothing", perIP, []step{{req: req(desc()), want: "OK: OK"}}},
		{"an empty value is a value", perIP, []step{{req: req(desc("ip=")), want: "OK: OK 2/MINUTE left 1"}}},
		{
			"a descriptor without a limit lets all through",
			"- key: ip\n  rate_limit: {unit: day, requests_per_unit: 1}\n- {key: ip, value: friend}\n",
			[]step{
				{req: req(desc("ip=friend")), want: "OK: OK", times: 3},
			},
		},
		{"a value comes before one with *", files, []step{{req: req(desc("path=/files/big")), want: "OK: OK 1/HOUR left 0"}}},
		{"the first * that fits, and a bucket for each value", files, []step{
			{req: req(desc("path=/files/a")), want: "OK: OK 2/HOUR left 1"},
			{req: req(desc("path=/files/b")), want: "OK: OK 2/HOUR left 1"},
			{req: req(desc("path=/foo")), want: "OK: OK 3/HOUR left 2"},
		}},
		{"* inside a value", files, []step{
			{req: req(desc("path=/users/7/photo")), want: "OK: OK 4/HOUR left 3"},
			{req: req(desc("path=/users/7/photos")), want: "OK: OK 5/HOUR left 4"},
		}},
		{
			"* comes before the key alone", files, []step{
				{req: req(desc("path=/")), want: "OK: OK 5/HOUR left 4"}, {req: req(desc("path=/f")), want: "OK: OK 3/HOUR left 2"},
			},
		},
		{
			"share_threshold: all values have one bucket",
			"- {key: f, value: files/*, share_threshold: true, rate_limit: {unit: hour, requests_per_unit: 2}}\n",
			[]step{
				{req: req(desc("f=files/a")), want: "OK: OK 2/HOUR left 1"},
				{req: req(desc("f=files/b")), want: "OK: OK 2/HOUR left 0"},
				{req: req(desc("f=files/c")), want: "OVER: OVER 2/HOUR left 0"},
			},
		},
		{
			"share_threshold above a limit",
			"- key: f\n  value: files/*\n  share_threshold: true\n  descriptors:\n  - {key: user, rate_limit: {unit: hour, requests_per_unit: 2}}\n",
			[]step{
				{req: req(desc("f=files/a", "user=1")), want: "OK: OK 2/HOUR left 1"},
				{req: req(desc("f=files/b", "user=1")), want: "OK: OK 2/HOUR left 0"},
				{req: req(desc("f=files/b", "user=2")), want: "OK: OK 2/HOUR left 1"},
			},
		},
		{"an unknown domain is OK", perIP, []step{{req: inDomain("other", desc("ip=10.0.0.5"), desc("x=y")), want: "OK: OK | OK"}}},
		{
			"an empty domain is an error", perIP,
			[]step{{req: inDomain("", desc("ip=1")), want: "InvalidArgument: bad request: rate limit domain must not be empty"}},
		},
		{
			"no descriptors are an error", perIP,
			[]step{{req: req(), want: "InvalidArgument: bad request: rate limit descriptor list must not be empty"}},
		},
	}
}

func chargingCases() []userCase {
	const two = "- {key: a, rate_limit: {unit: hour, requests_per_unit: 1}}\n- {key: b, rate_limit: {unit: hour, requests_per_unit: 5}}\n"
	const shadow = "- {key: a, shadow_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n- {key: b, rate_limit: {unit: hour, requests_per_unit: 2}}\n"
	const replaced = `
- key: read
  descriptors:
    - {key: user, rate_limit: {name: reads, unit: hour, requests_per_unit: 5}}
- key: report
  descriptors:
    - {key: user, rate_limit: {name: reports, unit: hour, requests_per_unit: 10, replaces: [{name: reads}]}}
`
	return []userCase{
		{
			"all descriptors are counted", two,
			[]step{{req: req(desc("a=1"), desc("b=1"), desc("c=1")), want: "OK: OK 1/HOUR left 0 | OK 5/HOUR left 4 | OK"}},
		},
		{"ours: a denial charges no limit", two, []step{
			{req: req(desc("b=1"), desc("a=1")), want: "OK: OK 5/HOUR left 4 | OK 1/HOUR left 0"},
			{req: req(desc("b=1"), desc("a=1")), want: "OVER: OK 5/HOUR left 4 | OVER 1/HOUR left 0", times: 3},
			{req: req(desc("b=1")), want: "OK: OK 5/HOUR left 3"},
		}},
		{"ours: a zero limit's denial charges nothing", two + "- {key: c, rate_limit: {unit: day, requests_per_unit: 0}}\n", []step{
			{req: req(desc("b=1"), desc("c=1")), want: "OVER: OK 5/HOUR left 5 | OVER 0/DAY left 0", times: 2},
		}},
		{"the same twice counts twice", two, []step{{req: req(desc("b=1"), desc("b=1")), want: "OK: OK 5/HOUR left 4 | OK 5/HOUR left 3"}}},
		{
			"hits_addend of the request", two, []step{
				{req: hits(3, desc("b=1")), want: "OK: OK 5/HOUR left 2"}, {req: hits(3, desc("b=1")), want: "OVER: OVER 5/HOUR left 2"},
			},
		},
		{"hits_addend 0 of the request is 1", two, []step{{req: hits(0, desc("b=1")), want: "OK: OK 5/HOUR left 4"}}},
		{
			"hits_addend of a descriptor comes before the request's", two,
			[]step{{req: hits(5, withHits(2, desc("b=1")), desc("b=2")), want: "OK: OK 5/HOUR left 3 | OK 5/HOUR left 0"}},
		},
		{"hits_addend 0 of a descriptor takes nothing, and is over where nothing is left", two, []step{
			{req: req(withHits(0, desc("a=1"))), want: "OK: OK 1/HOUR left 1", times: 2},
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0"},
			{req: req(withHits(0, desc("a=1"))), want: "OVER: OVER 1/HOUR left 0", times: 2},
		}},
		{"hits_addend 0 of a limit that lets nothing through", "- {key: z, rate_limit: {unit: day, requests_per_unit: 0}}\n", []step{
			{req: req(withHits(0, desc("z=1"))), want: "OVER: OVER 0/DAY left 0"},
		}},
		{"ours: a check without a cost that is over keeps the others from being charged", two, []step{
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0"},
			{req: req(withHits(0, desc("a=1")), desc("b=1")), want: "OVER: OVER 1/HOUR left 0 | OK 5/HOUR left 5", times: 2},
			{req: req(withHits(0, desc("a=2")), desc("b=1")), want: "OK: OK 1/HOUR left 1 | OK 5/HOUR left 4"},
		}},
		{"more hits than the limit has are over it, and take nothing", two, []step{
			{req: hits(6, desc("b=1")), want: "OVER: OVER 5/HOUR left 5"},
			{req: hits(1<<31, desc("b=1")), want: "OVER: OVER 5/HOUR left 5"},
			{req: hits(5, desc("b=1")), want: "OK: OK 5/HOUR left 0"},
		}},
		{"is_negative_hits refunds", two, []step{
			{req: hits(4, desc("b=1")), want: "OK: OK 5/HOUR left 1"},
			{req: req(refund(desc("b=1"))), want: "OK: OK 5/HOUR left 2"},
			{req: hits(2, refund(desc("b=1"))), want: "OK: OK 5/HOUR left 4"},
			{req: req(desc("b=1")), want: "OK: OK 5/HOUR left 3"},
		}},
		{"is_negative_hits with hits_addend of its own, where 0 peeks", two, []step{
			{req: hits(4, desc("b=1")), want: "OK: OK 5/HOUR left 1"},
			{req: hits(9, refund(withHits(2, desc("b=1")))), want: "OK: OK 5/HOUR left 3"},
			{req: hits(9, refund(withHits(0, desc("b=1")))), want: "OK: OK 5/HOUR left 3"},
		}},
		{"ours: no more comes back than the limit has", two, []step{
			{req: req(desc("b=1")), want: "OK: OK 5/HOUR left 4"},
			{req: req(refund(withHits(1<<63, desc("b=1")))), want: "OK: OK 5/HOUR left 5"},
			{req: hits(6, desc("b=1")), want: "OVER: OVER 5/HOUR left 5"},
		}},
		{"a refund makes room for a rejected request", two, []step{
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0"},
			{req: req(desc("a=1")), want: "OVER: OVER 1/HOUR left 0", times: 2},
			{req: req(refund(desc("a=1"))), want: "OK: OK 1/HOUR left 1"},
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0"},
		}},
		{"one descriptor refunds and another takes", two, []step{
			{req: hits(3, desc("b=1")), want: "OK: OK 5/HOUR left 2"},
			{req: req(desc("a=1"), refund(desc("b=1"))), want: "OK: OK 1/HOUR left 0 | OK 5/HOUR left 3"},
			{req: req(desc("a=1"), refund(desc("b=1"))), want: "OVER: OVER 1/HOUR left 0 | OK 5/HOUR left 3", times: 2},
		}},
		{
			"is_negative_hits where there is no limit, or none that lets anything through",
			"- {key: a, rate_limit: {unlimited: true}}\n- {key: z, rate_limit: {unit: day, requests_per_unit: 0}}\n",
			[]step{
				{
					req:  req(refund(desc("a=1")), refund(desc("x=1")), refund(desc("z=1"))),
					want: "OK: OK left 4294967295 | OK | OK 0/DAY left 0",
				},
			},
		},
		{
			"unlimited reports the maximum", "- {key: a, rate_limit: {unlimited: true}}\n",
			[]step{{req: hits(1e9, desc("a=1")), want: "OK: OK left 4294967295", times: 2}},
		},
		{"shadow_mode is OK when it is over", shadow, []step{
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0", times: 3},
			{req: hits(7, desc("a=2")), want: "OK: OK 1/HOUR left 1"},
		}},
		{"ours: shadow_mode that is exceeded does not affect the others", shadow, []step{
			{req: req(desc("a=1"), desc("b=1")), want: "OK: OK 1/HOUR left 0 | OK 2/HOUR left 1"},
			{req: req(desc("a=1"), desc("b=1")), want: "OK: OK 1/HOUR left 0 | OK 2/HOUR left 0"},
			{req: req(desc("a=1"), desc("b=1")), want: "OVER: OK 1/HOUR left 0 | OVER 2/HOUR left 0"},
		}},
		{"ours: shadow_mode is not charged for what another denies", shadow, []step{
			{req: hits(2, desc("b=1")), want: "OK: OK 2/HOUR left 0"},
			{req: req(desc("a=1"), desc("b=1")), want: "OVER: OK 1/HOUR left 1 | OVER 2/HOUR left 0", times: 2},
			{req: req(desc("a=1")), want: "OK: OK 1/HOUR left 0"},
		}},
		{"a limit that is replaced does not count", replaced, []step{
			{req: req(desc("read=1", "user=u")), want: "OK: OK reads 5/HOUR left 4"},
			{req: req(desc("read=1", "user=u"), desc("report=1", "user=u")), want: "OK: OK | OK reports 10/HOUR left 9"},
			{req: req(desc("read=1", "user=u")), want: "OK: OK reads 5/HOUR left 3"},
		}},
	}
}

func quotaCases() []userCase {
	const pools = "- {key: pool, value: small, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n" +
		"- {key: pool, value: large, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 2}}\n- {key: user, rate_limit: {unit: hour, requests_per_unit: 9}}\n" +
		"- {key: tried, quota_mode: true, shadow_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n"
	const models = "- key: backend_name\n  descriptors:\n  - {key: model_name_override, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 3}, descriptors: [\n" +
		"      {key: tenant, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}]}\n"
	model := func(backend string, more ...string) *commonpb.RateLimitDescriptor {
		return desc(append([]string{"backend_name=" + backend, "model_name_override=m"}, more...)...)
	}
	return []userCase{
		{"one quota denies when it is used up", pools, []step{
			{req: req(desc("pool=small")), want: "OK: OK 1/HOUR left 0"},
			{req: req(desc("pool=small")), want: "OVER: OVER 1/HOUR left 0", times: 2},
		}},
		{"two quotas deny when both are used up", pools, []step{
			{req: req(desc("pool=small"), desc("pool=large")), want: "OK: OK 1/HOUR left 0 | OK 2/HOUR left 1"},
			{req: req(desc("pool=small"), desc("pool=large")), want: "OK: OVER 1/HOUR left 0 | OK 2/HOUR left 0"},
			{
				req:  req(desc("pool=small"), desc("pool=large"), desc("user=1")),
				want: "OVER: OVER 1/HOUR left 0 | OVER 2/HOUR left 0 | OK 9/HOUR left 9", times: 2,
			},
		}},
		{"a descriptor that matches no limit is not a quota", pools, []step{
			{req: req(desc("pool=small"), desc("x=1")), want: "OK: OK 1/HOUR left 0 | OK"},
			{req: req(desc("pool=small"), desc("x=1")), want: "OVER: OVER 1/HOUR left 0 | OK"},
		}},
		{"a hard limit denies despite a quota that has room, and charges it nothing", pools, []step{
			{req: hits(9, desc("user=1")), want: "OK: OK 9/HOUR left 0"},
			{req: req(desc("pool=large"), desc("user=1")), want: "OVER: OK 2/HOUR left 2 | OVER 9/HOUR left 0", times: 2},
		}},
		{"more hits than any quota has", pools, []step{
			{req: hits(3, desc("pool=small"), desc("pool=large")), want: "OVER: OVER 1/HOUR left 1 | OVER 2/HOUR left 2", times: 2},
			{req: hits(2, desc("pool=small"), desc("pool=large")), want: "OK: OVER 1/HOUR left 1 | OK 2/HOUR left 0"},
		}},
		{"a quota with shadow_mode is never used up", pools, []step{
			{req: req(desc("tried=1")), want: "OK: OK 1/HOUR left 0", times: 3},
			{req: hits(3, desc("tried=1"), desc("pool=small")), want: "OK: OK 1/HOUR left 0 | OVER 1/HOUR left 1"},
		}},
		{"a tenant passes while one quota of its model has room, or another model has", models, []step{
			{req: req(model("a"), model("a", "tenant=t")), want: "OK: OK 3/HOUR left 2 | OK 1/HOUR left 0"},
			{req: hits(2, model("a"), model("a", "tenant=t")), want: "OK: OK 3/HOUR left 0 | OVER 1/HOUR left 0"},
			{req: req(model("a"), model("a", "tenant=t")), want: "OVER: OVER 3/HOUR left 0 | OVER 1/HOUR left 0", times: 2},
			{req: req(model("a"), model("a", "tenant=u")), want: "OK: OVER 3/HOUR left 0 | OK 1/HOUR left 0"},
			{
				req:  req(model("a"), model("a", "tenant=t"), model("b")),
				want: "OK: OVER 3/HOUR left 0 | OVER 1/HOUR left 0 | OK 3/HOUR left 2",
			},
		}},
		{"a cost after the response is charged to all quotas of a model, also to one that is used up", models, []step{
			{req: req(withHits(2, model("a")), withHits(2, model("a", "tenant=t"))), want: "OK: OK 3/HOUR left 1 | OVER 1/HOUR left 0"},
			{req: req(withHits(0, model("a")), withHits(0, model("a", "tenant=t"))), want: "OK: OK 3/HOUR left 1 | OVER 1/HOUR left 0"},
			{req: req(withHits(1, model("a")), withHits(1, model("a", "tenant=t"))), want: "OK: OK 3/HOUR left 0 | OVER 1/HOUR left 0"},
			{req: req(withHits(0, model("a")), withHits(0, model("a", "tenant=t"))), want: "OVER: OVER 3/HOUR left 0 | OVER 1/HOUR left 0"},
		}},
	}
}

func limitSizeCases() []userCase {
	const one = "- {key: a, rate_limit: {name: one, unit: hour, requests_per_unit: 1}}\n"
	return []userCase{
		{"a request may bring a limit", one, []step{
			{req: req(withLimit(2, typepb.RateLimitUnit_DAY, desc("a=1"))), want: "OK: OK 2/DAY left 1"},
			{req: req(withLimit(2, typepb.RateLimitUnit_DAY, desc("x=1", "y=1"))), want: "OK: OK 2/DAY left 1"},
			{req: req(desc("a=1")), want: "OK: OK one 1/HOUR left 0"},
		}},
		{
			"of several units", one,
			[]step{{req: req(every(15, withLimit(2, typepb.RateLimitUnit_MINUTE, desc("a=1")))), want: "OK: OK 2/15MINUTE left 1"}},
		},
		{"of no requests", one, []step{{req: req(withLimit(0, typepb.RateLimitUnit_DAY, desc("a=1"))), want: "OVER: OVER 0/DAY left 0"}}},
		{"of no unit is an error", one, []step{{
			req:  req(withLimit(1, typepb.RateLimitUnit_UNKNOWN, desc("a=1"))),
			want: "InvalidArgument: descriptors[0].limit: bad limit: unknown rate limit unit; expected second, minute, hour, day, week, month or year",
		}}},
		{"of more requests than a bucket holds has a full one", one, []step{{
			req:  req(withLimit(4e9, typepb.RateLimitUnit_DAY, desc("a=1"))),
			want: "OK: OK 4000000000/DAY left 999999999",
		}}},
		{
			"in an unknown domain it is none", one,
			[]step{{req: inDomain("other", withLimit(0, typepb.RateLimitUnit_DAY, desc("a=1"))), want: "OK: OK"}},
		},
		{
			"shadow_mode is not inherited by a request's limit",
			"- {key: a, shadow_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n",
			[]step{
				{req: req(withLimit(1, typepb.RateLimitUnit_HOUR, desc("a=1"))), want: "OK: OK 1/HOUR left 0"},
				{req: req(withLimit(1, typepb.RateLimitUnit_HOUR, desc("a=1"))), want: "OVER: OVER 1/HOUR left 0"},
			},
		},
		{"all units", "- {key: s, rate_limit: {unit: second, requests_per_unit: 1}}\n- {key: m, rate_limit: {unit: Minute, requests_per_unit: 1}}\n" +
			"- {key: d, rate_limit: {unit: day, requests_per_unit: 1}}\n- {key: w, rate_limit: {unit: WEEK, requests_per_unit: 1}}\n" +
			"- {key: mo, rate_limit: {unit: month, requests_per_unit: 1}}\n- {key: y, rate_limit: {unit: year, requests_per_unit: 1}}\n", []step{
			{
				req:  req(desc("s=1"), desc("m=1"), desc("d=1"), desc("w=1"), desc("mo=1"), desc("y=1")),
				want: "OK: OK 1/SECOND left 0 | OK 1/MINUTE left 0 | OK 1/DAY left 0 | OK 1/WEEK left 0 | OK 1/MONTH left 0 | OK 1/YEAR left 0",
			},
		}},
		{"ours: a bucket fills steadily", "- {key: a, rate_limit: {unit: minute, requests_per_unit: 6}}\n", []step{
			{req: hits(6, desc("a=1")), want: "OK: OK 6/MINUTE left 0"},
			{req: req(desc("a=1")), want: "OVER: OVER 6/MINUTE left 0"},
			{sleep: 10 * time.Second},
			{req: req(desc("a=1")), want: "OK: OK 6/MINUTE left 0"},
			{req: req(desc("a=1")), want: "OVER: OVER 6/MINUTE left 0"},
			{sleep: time.Hour},
			{req: req(desc("a=1")), want: "OK: OK 6/MINUTE left 5"},
		}},
	}
}

// Each case has its own domain.
func TestCases(t *testing.T) {
	for name, cases := range map[string][]userCase{
		"matching": matchingCases(), "counting": chargingCases(), "quotas": quotaCases(), "limits": limitSizeCases(),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, clustertest.Start(t, "a").Node("a"), "domain: d\n")
				for i, c := range cases {
					domain := fmt.Sprintf("d%d", i)
					r.Use(rules(t, "domain: "+domain+"\ndescriptors:\n"+c.rules))
					for _, s := range c.steps {
						if s.req.GetDomain() == "d" {
							s.req.Domain = domain
						}
					}
					r.what = c.name
					r.run(c.steps)
				}
			})
		})
	}
}

func (r *fixture) run(steps []step) {
	r.t.Helper()
	for i, s := range steps {
		if s.req == nil {
			time.Sleep(s.sleep)
			continue
		}
		for range max(1, s.times) {
			if got := r.send(s.req); got != s.want {
				r.t.Errorf("%s: step %d got\n%s\nwant\n%s", r.what, i, got, s.want)
			}
		}
	}
}
