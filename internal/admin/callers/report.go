package callers

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/ring"
)

// A report lists the usage of one limit's keys. Each key consists of parts, such as
// identity.id=ann, whose values may be hashed. API keys, from the key file and the ledger (the
// replicated settings), map such hashes back to names.

// Export is Report for a caller that only writes the result.
func (s *Service) Export(ctx context.Context, q ReportQuery) (*Export, error) {
	if err := s.checkLoaded(); err != nil {
		return nil, err
	}
	q.Period, q.Sort = cmp.Or(q.Period, PeriodCurrent), cmp.Or(q.Sort, SortSpend)
	scope, err := q.scope(s.rules())
	if err != nil {
		return nil, err
	}
	after, err := q.cursor()
	if err != nil {
		return nil, err
	}
	select {
	case s.reportSem <- struct{}{}:
		defer func() { <-s.reportSem }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	r := &reporter{clusterQuery: s.newClusterQuery(), selection: scope, query: q, amountTexts: map[bucket.Limit]string{}}
	return r.run(ctx, after)
}

// scope validates q, and returns the buckets that it selects. Errors wrap ErrRequest.
func (q *ReportQuery) scope(rules []rule) (selection, error) {
	var s selection
	r, err := ruleNamed(rules, q.Limit)
	switch {
	case err != nil:
		return s, err
	case q.Period != PeriodCurrent && q.Period != PeriodPrevious:
		err = fmt.Errorf("period is %q, expected current or previous", strict.Clip(q.Period))
	case q.Period == PeriodPrevious && r.unit() != policy.USD:
		err = fmt.Errorf("limit %s counts %s, and only usd limits keep their previous period", r.name(), r.unit())
	case q.Sort != SortSpend && q.Sort != SortName:
		err = fmt.Errorf("sort is %q, expected spend or name", strict.Clip(q.Sort))
	case q.Most < 0:
		err = fmt.Errorf("most is %d, expected a page size, or 0 for all keys", q.Most)
	case len(q.Search) > maxQuery:
		err = fmt.Errorf("search is %d bytes, expected at most %d", len(q.Search), maxQuery)
	default:
		s, err = selectionOf(r, q.For)
	}
	if err != nil {
		return s, fmt.Errorf("%w: %w", ErrRequest, err)
	}
	return s, nil
}

// A reporter runs one ReportQuery.
type reporter struct {
	*clusterQuery
	selection
	query ReportQuery

	plainParts  map[keyparts.Part]keyparts.Part // by their hashed forms; nil until a key has a hash
	amountTexts map[bucket.Limit]string         // results of textOf
	members     map[keyparts.Part]bool          // see keepMembers; nil before its first call
	hasGaps     bool
}

// A reportRow is one key of a Report. It is compact because an export holds them all.
type reportRow struct {
	Key   string
	Limit unique.Handle[bucket.Limit] // under which the key was last used
	Level store.Level
	Ends  time.Time
	name  string // lowercase part values, for search and sorting
}

func (k *reportRow) hasPenalty() bool {
	return k.Level.Penalty.BannedFor > 0 || k.Level.Penalty.Strikes > 0
}

// A batchRow is a reportRow while its batch is measured.
type batchRow struct {
	*reportRow
	holder   ring.Member
	parts    []keyparts.Part // as in the key
	isFormer bool            // the key predates a change of the limit's key parts
}

// gapf adds a note about keys or spend that may be missing.
func (r *reporter) gapf(format string, args ...any) {
	r.hasGaps = true
	r.notef(format, args...)
}

// run returns the page after the given cursor, or the first one for nil.
func (r *reporter) run(ctx context.Context, after *reportCursor) (*Export, error) {
	unit := r.rule.unit().String()
	a := Report{
		Limit: r.rule.name(), Unit: unit, Key: append([]string{}, r.rule.partNames()...), Period: r.query.Period, At: r.now.UTC(),
		Total: ReportTotal{Unit: unit}, CanBan: hasAmount(r.rule, bucket.Limit.HasBan),
	}
	page := pager{query: &r.query, after: after}
	listed, err := r.collect(ctx, func(rows []batchRow) error {
		for batch := range slices.Chunk(r.keepMembers(r.filter(rows)), maxRows) {
			if err := r.measureBatch(ctx, batch); err != nil {
				return err
			}
			for _, k := range batch {
				if k.Level.Spent != 0 || k.Level.Reserved != 0 || k.hasPenalty() {
					a.Total.add(k.Level)
					page.add(k.reportRow)
				}
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if listed == 0 && r.query.Period == PeriodPrevious {
		r.notef("no closing figures were found; they exist only for calendar quotas, such as per month, that had spend in the last period")
	}
	if a.Total.Keys == 0 {
		if caveat := r.idCaveat(r.ownersWithID(r.query.For[idPart])); caveat != "" {
			r.notef("%s", caveat)
		}
	}
	a.Total.SpendingUnknown = a.Total.SpendingUnknown || r.hasGaps // shifted pages leave the total intact
	if page.hasShifted() {
		r.gapf("earlier pages have changed, so keys may be skipped or repeated; start again, or list all keys without paging")
	}
	rows, next := page.finish()
	a.Next, a.Complete, a.Notes = next, !r.hasGaps, slices.Compact(r.notes)
	return &Export{head: a, reporter: r, rows: rows}, nil
}

func (t *ReportTotal) add(l store.Level) {
	t.Keys++
	t.SpendingUnknown = t.SpendingUnknown || l.Unknown
	t.Spent += min(l.Spent, math.MaxInt64-t.Spent)
	t.Reserved += min(l.Reserved, math.MaxInt64-t.Reserved)
}

func (r *reporter) split(k *reportRow) batchRow {
	parts, ok := r.rule.split(k.Key)
	if !ok {
		parts = []keyparts.Part{{Name: "former_key", Value: keyparts.Show(k.Key)}}
	}
	return batchRow{reportRow: k, parts: parts, isFormer: !ok}
}

// filter sets the names of rows, and returns those that the query selects.
func (r *reporter) filter(rows []batchRow) []batchRow {
	search, exact := foldCase(r.query.Search), partsWithValue(r.rule, r.query.Search)
	isHashOfSearch := func(p keyparts.Part) bool { return strings.HasSuffix(p.Name, hashSuffix) && slices.Contains(exact, p) }
	return slices.DeleteFunc(rows, func(k batchRow) bool {
		if k.isFormer && !isPolicyRule(r.rule) { // Envoy's rules share prefixes
			return true
		}
		for _, p := range k.parts {
			k.name += foldCase(r.plain(p).Value) + "\x00"
		}
		return !r.has(r.rule, k.parts) || !strings.Contains(k.name, search) && !slices.ContainsFunc(k.parts, isHashOfSearch)
	})
}

// foldCase returns s in lowercase, with one form for letters that have two, such as the Greek sigma.
func foldCase(s string) string { return strings.ToLower(strings.ToUpper(s)) }

// plain returns p with its value instead of a hash, if an API key has that value.
func (r *reporter) plain(p keyparts.Part) keyparts.Part {
	if !strings.HasSuffix(p.Name, hashSuffix) || !strings.HasPrefix(p.Name, "identity.") {
		return p
	}
	if r.plainParts == nil {
		r.learnHashes()
	}
	return cmp.Or(r.plainParts[p], p)
}

// learnHashes sets r.plainParts, and the tiers of callers whose IDs are hashed.
func (r *reporter) learnHashes() {
	r.plainParts = map[keyparts.Part]keyparts.Part{}
	learn := func(name, value string) {
		if len(value) <= hashLength { // no key hashes it
			return
		}
		if p, err := r.rule.partOf(name, value); err == nil {
			r.plainParts[p] = keyparts.Part{Name: name, Value: value}
			if c, ok := r.version.Callers.CallerByID(value); ok && name == idPart {
				r.tiers[p] = c.Tier
			}
		}
	}
	for k := range (apikey.Set{Ledger: r.view, File: r.version.Callers.KeyFile()}).From(apikey.Ref{}) {
		learn(idPart, k.Owner.ID)
		learn(orgPart, k.Owner.Org)
		for name, value := range k.Owner.Attributes {
			learn(attributesPart+name, value)
		}
	}
}

// measureBatch remeasures keys whose limits changed since their last use.
func (r *reporter) measureBatch(ctx context.Context, batch []batchRow) error {
	if r.query.Period != PeriodCurrent {
		return nil
	}
	if r.rule.tiers() != nil || !override.Of(r.view, r.rule.storedName()).IsEmpty() {
		rows := make([]row, len(batch))
		for i, k := range batch {
			rows[i] = r.rowOf(k)
		}
		if err := r.learnTiers(ctx, rows); err != nil {
			return err
		}
	}
	lookups, changed := map[ring.Member]*cluster.Lookup{}, map[string]*reportRow{}
	for _, k := range batch {
		// deny and unlimited count nothing, so the last limit shows what was spent
		if amount, _ := r.describe(k); amount.Burst > 0 && amount != k.Limit.Value() {
			l := cmp.Or(lookups[k.holder], new(cluster.Lookup))
			lookups[k.holder], changed[k.Key], l.Levels = l, k.reportRow, append(l.Levels, store.Match{Key: k.Key, Limit: amount})
		}
	}
	return r.measureAgain(ctx, lookups, changed)
}

func (r *reporter) rowOf(k batchRow) row {
	return row{selection{r.rule, k.parts}, store.Match{Key: k.Key, Limit: k.Limit.Value()}, k.holder}
}

// describe returns k's effective limit and its description, without Amount or usage.
func (r *reporter) describe(k batchRow) (bucket.Limit, LimitUsage) {
	if r.query.Period == PeriodCurrent && !k.isFormer {
		return describeWithoutText(r.view, r.now, r.rule, k.parts, r.tierOf(r.rowOf(k), ""))
	}
	return k.Limit.Value(), LimitUsage{
		Limit: r.rule.name(), Unit: r.rule.unit().String(), Shadow: r.rule.isShadow(), Parts: append([]keyparts.Part{}, k.parts...),
		From: "last use", Size: k.Limit.Value().Burst,
	}
}

// textOf memoizes amountText.
func (r *reporter) textOf(amount bucket.Limit) string {
	if r.amountTexts[amount] == "" {
		r.amountTexts[amount] = amountText(r.rule.unit(), amount)
	}
	return r.amountTexts[amount]
}

// measureAgain sends lookups and updates the rows in changed.
func (r *reporter) measureAgain(ctx context.Context, lookups map[ring.Member]*cluster.Lookup, changed map[string]*reportRow) error {
	all, err := r.lookup(ctx, func(m ring.Member) *cluster.Lookup { return lookups[m] })
	for _, f := range all {
		for key, level := range f.Levels {
			if k := changed[key]; k != nil {
				k.Level, k.Ends = level, time.Now().Add(level.Full).Round(time.Second)
				delete(changed, key)
			}
		}
	}
	if len(changed) > 0 {
		r.gapf("some keys show usage under their earlier amount, because their holder just changed or stopped responding; try again")
	}
	return err
}

func (r *reporter) usageOf(k *reportRow) LimitUsage {
	amount, u := r.describe(r.split(k))
	u.Amount = r.textOf(amount)
	u = withLevel(u, k.Level)
	for i, p := range u.Parts {
		u.Parts[i] = r.plain(p)
	}
	if u.Resets != nil || r.query.Period == PeriodPrevious {
		u.Resets = new(k.Ends) // the level may be seconds old
	}
	return u
}
