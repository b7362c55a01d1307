package callers

import (
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/admit"
)

// maxReset is the largest number of buckets that allRows returns.
const maxReset = 1000

// A survey is the series of questions to the fleet that one answer needs. One goroutine uses it.
type survey struct {
	node    Node
	version *admit.Version
	view    ledger.View
	now     time.Time

	failed map[ring.Member]bool // these members are not asked again, so that a silent one delays the answer only once
	notes  []string

	hasUnknown bool // the last scan found partitions whose spending is lost

	tiers map[keyparts.Part]string // of callers, by the part that has their ID
}

func (s *Service) newSurvey() *survey {
	return &survey{
		node: s.config.Node, version: s.config.Rules.Current(), view: s.config.Node.Ledger().View(), now: time.Now(),
		failed: map[ring.Member]bool{}, tiers: map[keyparts.Part]string{},
	}
}

func (v *survey) notef(format string, args ...any) {
	v.notes = append(v.notes, fmt.Sprintf(format, args...))
}

// look returns the findings of the members that answer, and adds notes about the others.
func (v *survey) look(ctx context.Context, ask func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error) {
	all, err := v.node.Look(ctx, func(m ring.Member) *cluster.Lookup {
		if v.failed[m] {
			return nil
		}
		return ask(m)
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(f cluster.Findings) bool {
		if f.Err != nil {
			v.failed[f.Node] = true
			v.notef("buckets, callers and rejections from member %s are missing: %v", f.Node, f.Err)
		}
		return f.Err != nil
	}), ctx.Err()
}

// askAll is look with the same question for all members.
func (v *survey) askAll(ctx context.Context, l cluster.Lookup) ([]cluster.Findings, error) {
	return v.look(ctx, func(ring.Member) *cluster.Lookup { return &l })
}

// A selection stands for the buckets of a rule that have all the given parts.
type selection struct {
	rule  rule
	parts []keyparts.Part
}

// pattern returns a pattern that matches the keys of s, and maybe others.
func (s selection) pattern() bucket.Pattern {
	p := bucket.Pattern{Prefix: s.rule.keyPrefix()}
	_, _, fixed, _ := keyparts.Cut(p.Prefix) // the prefix may have values after the name of the limit
	for _, part := range s.parts {
		if !strings.Contains(fixed, strconv.Itoa(len(part.Value))+":"+part.Value) {
			p.Texts = append(p.Texts, part.Value)
		}
	}
	return p
}

// has reports whether the bucket of r with the given parts belongs to s.
func (s selection) has(r rule, parts []keyparts.Part) bool {
	return r.name() == s.rule.name() && !slices.ContainsFunc(s.parts, func(p keyparts.Part) bool { return !slices.Contains(parts, p) })
}

// patternsOf returns the different patterns of the selections, and the index of each selection's pattern.
func patternsOf(selections []selection) (patterns []bucket.Pattern, indexes []int) {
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

// A row is a bucket. If its Key is "", it stands for the buckets with these parts, of which none is in use.
type row struct {
	selection
	bucket.Match
	holder ring.Member
}

// A harvest is the result of a scan of the fleet.
type harvest struct {
	rows       []row          // each key once; those of one selection are in a run, the emptiest first
	cut        map[string]int // by the name of a rule with more matching keys than rows: the number of these keys
	refusals   []telemetry.Refusal
	isComplete bool // every partition was searched
}

// scan returns up to l.Most buckets of each selection, and the refusals that l asks for.
func (v *survey) scan(ctx context.Context, selections []selection, l cluster.Lookup) (harvest, error) {
	var indexes []int
	l.Patterns, indexes = patternsOf(selections)
	all, err := v.askAll(ctx, l)
	if err != nil {
		return harvest{}, err
	}
	h := harvest{cut: map[string]int{}, isComplete: len(l.Patterns) == 0 || v.checkCoverage(all)}
	v.checkUnknown(all)
	matches, holders := make([]bucket.Matches, len(l.Patterns)), map[string]ring.Member{}
	for _, f := range all {
		for i, m := range f.Matches[:min(len(f.Matches), len(matches))] {
			matches[i].Count, matches[i].Keys = matches[i].Count+m.Count, append(matches[i].Keys, m.Keys...)
			for _, k := range m.Keys {
				holders[k.Key] = f.Node
			}
		}
		h.refusals = append(h.refusals, f.Refusals...)
	}
	for i, s := range selections {
		h.addRows(s, &matches[indexes[i]], l.Most, holders)
	}
	return h, nil
}

// addRows adds those of the first most keys of m that belong to s and are in holders, and removes them from holders.
func (h *harvest) addRows(s selection, m *bucket.Matches, most int, holders map[string]ring.Member) {
	m.Keep(most)
	if m.Count > len(m.Keys) {
		h.cut[s.rule.name()] = max(h.cut[s.rule.name()], m.Count)
	}
	for _, k := range m.Keys {
		if parts, ok := s.rule.split(k.Key); ok && s.has(s.rule, parts) && holders[k.Key] != "" {
			h.rows = append(h.rows, row{selection{s.rule, parts}, k, holders[k.Key]})
			delete(holders, k.Key)
		}
	}
}

// checkCoverage reports whether the members have searched all partitions between them. If not, it adds a note.
func (v *survey) checkCoverage(all []cluster.Findings) bool {
	var searched []byte
	partitions := 0
	for _, f := range all {
		partitions = max(partitions, f.Partitions)
		searched = append(searched, make([]byte, max(len(f.Searched)-len(searched), 0))...)
		for i, b := range f.Searched {
			searched[i] |= b
		}
	}
	missing := partitions
	for _, b := range searched {
		missing -= bits.OnesCount8(b)
	}
	switch {
	case partitions == 0:
		v.notef("no member has searched its buckets, so limits may look unused; try again")
	case missing > 0:
		v.notef("%d of %d partitions had no responding holder, so buckets may be missing and limits may look unused; try again", missing, partitions)
	}
	return partitions > 0 && missing <= 0
}

// allRows returns all buckets of s. The error wraps cluster.ErrNotReady if a partition
// could not be searched, and ErrRequest if there are more than maxReset.
func (v *survey) allRows(ctx context.Context, s selection) ([]row, error) {
	h, err := v.scan(ctx, []selection{s}, cluster.Lookup{Most: maxReset})
	switch {
	case err != nil:
		return nil, err
	case !h.isComplete:
		return nil, incompleteError(strings.Join(v.notes, "; "))
	case len(h.cut) > 0:
		return nil, fmt.Errorf("%w: %d buckets of %s match, too many to list; add key parts to select at most %d",
			ErrRequest, h.cut[s.rule.name()], s.rule.name(), maxReset)
	}
	return h.rows, nil
}

// An incompleteError has the reasons why a scan has left out partitions. A retry may help, as with a node that is not ready.
type incompleteError string

// Error implements error.
func (e incompleteError) Error() string { return string(e) }

// Unwrap returns cluster.ErrNotReady.
func (incompleteError) Unwrap() error { return cluster.ErrNotReady }
