package rls

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy/descriptors"
)

// An evaluation is a request with its limits and the results.
type evaluation struct {
	known  bool // the domain exists
	late   bool // the costs were already incurred
	served bool // the costs are not those of a denied request
	items  []item
}

// An item is one descriptor of a request with its limit.
type item struct {
	kind     kind
	limit    descriptors.Limit // as in the response
	bucket   bucket.Limit      // the zero value if the limit allows nothing
	rule     *descriptors.Rule // nil if the limit came with the request
	key      string
	label    string // for headers
	metric   string
	hits     uint64 // the requested cost, in Envoy's terms
	isRefund bool   // is_negative_hits
	lifted   bool   // a runtime override made the rule unlimited
	cost     int64  // tokens to take in the next call; 0 takes none
	id       string // deduplicates retries of an incurred cost

	over       bool // the limit is exceeded
	inferred   bool // over follows from the remaining tokens, not from a denial
	charged    bool // the hits were taken
	hasLevel   bool // decision has the remaining tokens
	decision   bucket.Decision
	fullReason string // the denial reason if the limit has a ban and its holder is full
}

// A kind is the effect of a limit.
type kind uint8

const (
	noLimit   kind = iota // there is no limit
	unlimited             // the configuration allows everything
	shadow                // never denies
	quota                 // denies if all quotas of the request are used up
	hard
)

// isImpossible reports whether the limit can never allow so many hits.
func (it *item) isImpossible() bool { return max(it.hits, 1) > uint64(it.bucket.Burst) && !it.isRefund }

// isQuota reports whether the limit has quota_mode. Shadow and lifted quotas are never exhausted.
func (it *item) isQuota() bool {
	return (it.kind >= shadow || it.lifted) && it.rule != nil && it.rule.Quota
}

// isOverride reports whether the limit came with the request.
func (it *item) isOverride() bool { return it.kind == hard && it.rule == nil }

// newEvaluation reads m and finds its limits in rules, with the overrides and grants (additions to
// a quota) in v, a snapshot of the replicated settings.
func newEvaluation(rules *descriptors.Rules, v ledger.View, m *ratelimitpb.RateLimitRequest) (*evaluation, error) {
	all := m.GetDescriptors()
	switch {
	case m.GetDomain() == "":
		return nil, fmt.Errorf("%w: rate limit domain must not be empty", failure.ErrRequest)
	case len(all) == 0:
		return nil, fmt.Errorf("%w: rate limit descriptor list must not be empty", failure.ErrRequest)
	case len(all) > MaxDescriptors:
		return nil, fmt.Errorf("%w: rate limit descriptor list has %d entries; expected at most %d",
			failure.ErrRequest, len(all), MaxDescriptors)
	}
	q := &evaluation{items: make([]item, len(all))}
	domain := rules.Domain(m.GetDomain())
	if domain == nil {
		return q, nil
	}
	q.known = true
	for i, one := range all {
		q.items[i].hits, q.items[i].isRefund = hitsOf(m, one), one.GetIsNegativeHits()
		if err := q.items[i].findLimit(domain, v, one); err != nil {
			return nil, fmt.Errorf("descriptors[%d].limit: %w", i, err)
		}
	}
	q.dropReplaced()
	q.reconcileOverrides(domain, all)
	return q, nil
}

func hitsOf(m *ratelimitpb.RateLimitRequest, one *commonpb.RateLimitDescriptor) uint64 {
	if own := one.GetHitsAddend(); own != nil {
		return own.GetValue()
	}
	return uint64(max(1, m.GetHitsAddend()))
}

func entriesOf(one *commonpb.RateLimitDescriptor) []descriptors.Entry {
	entries := make([]descriptors.Entry, len(one.GetEntries()))
	for i, e := range one.GetEntries() {
		entries[i] = descriptors.Entry{Key: e.GetKey(), Value: e.GetValue()}
	}
	return entries
}

func (it *item) findLimit(domain *descriptors.Domain, v ledger.View, one *commonpb.RateLimitDescriptor) error {
	entries := entriesOf(one)
	if own := one.GetLimit(); own != nil {
		return it.setOverride(domain, entries, own)
	}
	r := domain.Match(entries)
	if r == nil {
		return nil
	}
	it.rule, it.limit, it.bucket = r, r.Limit, r.Bucket
	it.label, it.metric = r.Label(), r.Metric(entries)
	switch {
	case it.applyOverrides(v, entries):
		it.kind = unlimited
		return nil
	case r.Shadow:
		it.kind = shadow
	case r.Quota:
		it.kind = quota
	default:
		it.kind = hard
	}
	it.key = r.Key(entries)
	return nil
}

// setOverride uses the limit sent with the request. As in Envoy's service, a matching rule is
// ignored, including its mode.
func (it *item) setOverride(
	domain *descriptors.Domain, entries []descriptors.Entry, own *commonpb.RateLimitDescriptor_RateLimitOverride,
) error {
	it.limit = descriptors.Limit{Requests: own.GetRequestsPerUnit(), Unit: unitOf(own.GetUnit()), Units: own.GetUnitMultiplier().GetValue()}
	var err error
	if it.bucket, err = it.limit.Bucket(domain.Algorithm); err != nil {
		return err
	}
	it.kind, it.key = hard, domain.Key(entries, it.limit)
	it.label = overrideLabel(domain.Name, entries)
	it.metric = it.label
	return nil
}

// reconcileOverrides gives each key one limit, as the limiter requires. Overrides with equal
// entries and unit share a key: the shortest period keeps it, and longer ones get their own. Within
// a period the smallest limit wins.
func (q *evaluation) reconcileOverrides(domain *descriptors.Domain, all []*commonpb.RateLimitDescriptor) {
	if len(q.items) < 2 || !slices.ContainsFunc(q.items, func(it item) bool { return it.isOverride() }) {
		return
	}
	var order []int
	for i := range q.items {
		if it := &q.items[i]; it.isOverride() && it.limit.Requests > 0 {
			order = append(order, i)
		}
	}
	slices.SortFunc(order, func(i, j int) int {
		a, b := &q.items[i].limit, &q.items[j].limit
		return cmp.Or(cmp.Compare(max(a.Units, 1), max(b.Units, 1)), cmp.Compare(a.Requests, b.Requests))
	})
	first := map[string]*item{}
	for _, i := range order {
		it := &q.items[i]
		if other := first[it.key]; other != nil && it.limit.Units > max(other.limit.Units, 1) {
			period := descriptors.Entry{Value: strconv.FormatUint(uint64(it.limit.Units), 10)} // Envoy sends no entry without a key
			it.key = domain.Key(append(entriesOf(all[i]), period), it.limit)
		}
		if other := first[it.key]; other != nil {
			it.limit, it.bucket = other.limit, other.bucket
			continue
		}
		first[it.key] = it
	}
}

// overrideLabel returns the name of a limit that came with a request, for headers and metrics.
func overrideLabel(domain string, entries []descriptors.Entry) string {
	const most = 200 // bytes, as for the limits of files
	label := []byte(domain)
	for _, e := range entries {
		label = append(append(label, '.'), e.Key...)
	}
	return strings.ToValidUTF8(string(label[:min(len(label), most)]), "")
}

func unitOf(u typepb.RateLimitUnit) descriptors.Unit {
	switch u {
	case typepb.RateLimitUnit_SECOND:
		return descriptors.Second
	case typepb.RateLimitUnit_MINUTE:
		return descriptors.Minute
	case typepb.RateLimitUnit_HOUR:
		return descriptors.Hour
	case typepb.RateLimitUnit_DAY:
		return descriptors.Day
	case typepb.RateLimitUnit_MONTH:
		return descriptors.Month
	case typepb.RateLimitUnit_YEAR:
		return descriptors.Year
	case typepb.RateLimitUnit(ratelimitpb.RateLimitResponse_RateLimit_WEEK): // Envoy's service accepts the response enum here
		return descriptors.Week
	default:
		return descriptors.NoUnit
	}
}

// dropReplaced removes the limits that other limits of the request replace.
func (q *evaluation) dropReplaced() {
	var gone map[string]bool
	for i := range q.items {
		if r := q.items[i].rule; r != nil && len(r.Replaces) > 0 {
			if gone == nil {
				gone = map[string]bool{}
			}
			for _, name := range r.Replaces {
				gone[name] = true
			}
		}
	}
	if gone == nil {
		return
	}
	for i := range q.items {
		if r := q.items[i].rule; r != nil && gone[r.Name] {
			q.items[i] = item{}
		}
	}
}

func clampUint32(n int64) uint32 { return uint32(min(max(n, 0), math.MaxUint32)) }
