package callers

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/ring"
)

// This file finds buckets by querying all members. It selects them by key parts, the named values
// in a key, such as identity.id=ann. The ledger is the replicated overrides and API keys.

// maxReset is the largest number of buckets that allRows returns.
const maxReset = 1000

// A clusterQuery holds the state of one operation's scatter-gather lookups. It is not safe for
// concurrent use.
type clusterQuery struct {
	node    Node
	version *admit.Version
	view    ledger.View
	now     time.Time

	failed map[ring.Member]bool // skipped afterward, so each times out only once
	notes  []string

	hasUnknown    bool // the last scan found partitions with lost spend
	hasUnsearched bool // it missed partitions

	tiers map[keyparts.Part]string // of callers, by the part that has their ID
}

func (s *Service) newClusterQuery() *clusterQuery {
	return &clusterQuery{
		node: s.config.Node, version: s.config.Rules.Current(), view: s.config.Node.Ledger().View(), now: time.Now(),
		failed: map[ring.Member]bool{}, tiers: map[keyparts.Part]string{},
	}
}

func (v *clusterQuery) notef(format string, args ...any) {
	v.notes = append(v.notes, fmt.Sprintf(format, args...))
}

// lookup returns the results of members that respond, and notes the others.
func (v *clusterQuery) lookup(ctx context.Context, lookupFor func(ring.Member) *cluster.Lookup) ([]cluster.LookupResult, error) {
	all, err := v.node.Lookup(ctx, func(m ring.Member) *cluster.Lookup {
		if v.failed[m] {
			return nil
		}
		return lookupFor(m)
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(f cluster.LookupResult) bool {
		if f.Err != nil {
			v.failed[f.Node] = true
			v.notef("buckets, callers and rejections from member %s are missing: %v", f.Node, f.Err)
		}
		return f.Err != nil
	}), ctx.Err()
}

func (v *clusterQuery) lookupAll(ctx context.Context, l cluster.Lookup) ([]cluster.LookupResult, error) {
	return v.lookup(ctx, func(ring.Member) *cluster.Lookup { return &l })
}

// A selection is the buckets of a rule that have all the given parts.
type selection struct {
	rule  rule
	parts []keyparts.Part
}

// pattern returns a pattern that matches the keys of s, and maybe others.
func (s selection) pattern() store.Pattern {
	p := store.Pattern{Prefix: s.rule.keyPrefix()}
	_, _, fixed, _ := keyparts.Cut(p.Prefix) // the prefix may have values after the name of the limit
	for _, part := range s.parts {
		if !strings.Contains(fixed, strconv.Itoa(len(part.Value))+":"+part.Value) {
			p.Texts = append(p.Texts, part.Value)
		}
	}
	return p
}

// has reports whether s includes the bucket of r with the given parts. A part that s repeats must
// repeat there too: it is a substitute, which tells the bucket from those of other callers.
func (s selection) has(r rule, parts []keyparts.Part) bool {
	return r.name() == s.rule.name() && !slices.ContainsFunc(s.parts, func(p keyparts.Part) bool { return count(parts, p) < count(s.parts, p) })
}

func count(parts []keyparts.Part, p keyparts.Part) (n int) {
	for _, other := range parts {
		if other == p {
			n++
		}
	}
	return n
}

// patternsOf returns the distinct patterns, and each selection's index into them.
func patternsOf(selections []selection) (patterns []store.Pattern, indexes []int) {
	known := map[string]int{}
	for _, s := range selections {
		p := s.pattern()
		text := fmt.Sprintf("%q", p)
		if _, ok := known[text]; !ok {
			known[text], patterns = len(patterns), append(patterns, p)
		}
		indexes = append(indexes, known[text])
	}
	return patterns, indexes
}

// A row is a bucket. An empty Key marks a placeholder for an unused selection.
type row struct {
	selection
	store.Match
	holder ring.Member
}

type scanResult struct {
	rows       []row          // unique; grouped by selection, emptiest first
	truncated  map[string]int // total matches of each truncated rule
	rejections []telemetry.Refusal
}

// scan returns up to l.MaxKeys buckets per selection, and the rejections that l selects.
func (v *clusterQuery) scan(ctx context.Context, selections []selection, l cluster.Lookup) (scanResult, error) {
	var indexes []int
	l.Patterns, indexes = patternsOf(selections)
	var (
		searched coverage
		all      []cluster.LookupResult
	)
	found := scanMatches{byPattern: make([]store.Matches, len(l.Patterns)), holders: map[string]ring.Member{}}
	for attempts, isDue := 1, true; isDue; attempts++ {
		var err error
		if all, err = v.lookupAll(ctx, l); err != nil {
			return scanResult{}, err
		}
		found.add(all)
		for i := range all {
			searched.add(&all[i])
		}
		if len(l.Patterns) == 0 || searched.isComplete() {
			break
		}
		if isDue, err = v.awaitRetry(ctx, attempts); err != nil {
			return scanResult{}, err
		}
	}
	if len(l.Patterns) > 0 {
		v.checkCoverage(&searched)
	}
	v.checkUnknown(all)
	h := scanResult{truncated: map[string]int{}}
	for _, f := range all {
		h.rejections = append(h.rejections, f.Refusals...)
	}
	for i, s := range selections {
		h.addRows(s, &found.byPattern[indexes[i]], l.MaxKeys, found.holders)
	}
	return h, nil
}

// scanMatches merges the matches of all members, and of repeated scans.
type scanMatches struct {
	byPattern []store.Matches
	holders   map[string]ring.Member // by key
}

// add merges the findings of one scan.
func (s *scanMatches) add(all []cluster.LookupResult) {
	for i := range s.byPattern {
		m, omitted := &s.byPattern[i], 0
		for _, f := range all {
			if i < len(f.Matches) {
				m.Keys, omitted = append(m.Keys, f.Matches[i].Keys...), omitted+f.Matches[i].Count-len(f.Matches[i].Keys)
				for _, k := range f.Matches[i].Keys {
					s.holders[k.Key] = f.Node
				}
			}
		}
		slices.SortStableFunc(m.Keys, func(a, b store.Match) int { return strings.Compare(a.Key, b.Key) })
		m.Keys = slices.CompactFunc(m.Keys, func(a, b store.Match) bool { return a.Key == b.Key })
		m.Count = len(m.Keys) + omitted
	}
}

// addRows adds m's top keys that belong to s. Deleting them from holders prevents duplicates.
func (h *scanResult) addRows(s selection, m *store.Matches, most int, holders map[string]ring.Member) {
	m.Keep(most)
	if m.Count > len(m.Keys) {
		h.truncated[s.rule.name()] = max(h.truncated[s.rule.name()], m.Count)
	}
	for _, k := range m.Keys {
		if parts, ok := s.rule.split(k.Key); ok && s.has(s.rule, parts) && holders[k.Key] != "" {
			h.rows = append(h.rows, row{selection{s.rule, parts}, k, holders[k.Key]})
			delete(holders, k.Key)
		}
	}
}

// allRows returns all buckets of s. The error wraps cluster.ErrNotReady if a partition
// could not be searched, and ErrRequest if there are more than maxReset.
func (v *clusterQuery) allRows(ctx context.Context, s selection) ([]row, error) {
	h, err := v.scan(ctx, []selection{s}, cluster.Lookup{MaxKeys: maxReset})
	switch {
	case err != nil:
		return nil, err
	case v.hasUnsearched:
		return nil, incompleteError(strings.Join(v.notes, "; "))
	case len(h.truncated) > 0:
		return nil, fmt.Errorf("%w: %d buckets of %s match, too many to list; add key parts to select at most %d",
			ErrRequest, h.truncated[s.rule.name()], s.rule.name(), maxReset)
	}
	return h.rows, nil
}

// An incompleteError is a retryable error, such as a scan that missed partitions.
type incompleteError string

// Error implements error.
func (e incompleteError) Error() string { return string(e) }

// Unwrap returns cluster.ErrNotReady.
func (incompleteError) Unwrap() error { return cluster.ErrNotReady }
