package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sort"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/internal/degraded"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// levelWait is the longest time for which a refusal waits to learn how much of a budget is spent.
const levelWait = 100 * time.Millisecond

// A looker reads the levels of buckets. *cluster.Node is one.
type looker interface {
	Look(ctx context.Context, ask func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error)
}

// explainBudget rewrites f, a denial by the limit of money with the given index, in dollars.
func (x *exchange) explainBudget(ctx context.Context, f *refusal, by int) {
	a, l := &x.verdict().Applied[by], &x.verdict().Limits[by]
	d, cost := &a.Decision, money.Format(l.Request.Cost)
	switch f.Limit = money.FormatLimit(a.Limit); {
	case a.Limit.Window == bucket.DenyAll:
		return
	case d.Undecided:
		f.Detail = fmt.Sprintf("Budget %q could not be checked: the node that owns it is unresponsive, is missing state, "+
			"or cannot write to disk. The request may be within the budget", l.Name)
		return
	case l.ExceedsBurst():
		f.Detail = fmt.Sprintf("Budget %q (%s) can never admit this request: estimated cost $%s, maximum $%s", l.Name, f.Limit, cost, money.Format(a.Limit.Burst))
	case d.Degraded:
		return
	default:
		f.Detail = fmt.Sprintf("Budget %q (%s) exceeded: estimated cost $%s, remaining $%s", l.Name, f.Limit, cost, money.Format(d.Remaining))
		if level, ok := x.levelAt(ctx, d.Node, &l.Request); ok {
			f.Detail += fmt.Sprintf(" ($%s spent, $%s reserved by in-flight requests)", money.Format(level.Spent), money.Format(level.Reserved))
		}
	}
	f.Title = "Budget exceeded"
}

// levelAt asks a node for the level of r's bucket, and reports whether it has one.
func (x *exchange) levelAt(ctx context.Context, node string, r *bucket.Request) (level bucket.Level, ok bool) {
	at, ok := x.gateway.config.Limiter.(looker)
	if !ok {
		return level, false
	}
	ctx, cancel := context.WithTimeout(ctx, levelWait)
	defer cancel()
	found, _ := at.Look(ctx, func(m ring.Member) *cluster.Lookup { // after an error there are no findings
		if string(m) != node {
			return nil
		}
		return &cluster.Lookup{Levels: []bucket.Match{{Key: r.Key, Limit: r.Limit}}}
	})
	if len(found) == 0 {
		return level, false
	}
	level, ok = found[0].Levels[r.Key]
	return level, ok
}

// fittingMaximum returns the largest maximum of output tokens with which the denied call would fit into what its limits have left.
// It returns 0 if there is none that is worth asking for.
func (x *exchange) fittingMaximum() int64 {
	const least, most = 16, 1 << 30
	v, answers := x.verdict(), x.call.Answers()
	if answers == 0 || answers > most {
		return 0
	}
	isTooMuch := func(tokens int) bool {
		c := x.call.Estimate()
		c[usage.Output] = int64(tokens) * answers
		for i := range v.Applied {
			d, l := &v.Applied[i].Decision, &v.Limits[i]
			if !l.Unit.IsUsage() || d.Degraded || degraded.WasSkipped(d) {
				if !d.Allowed {
					return true
				}
			} else if cost, _ := x.mostCost(l, &c); max(cost, 1) > d.Remaining {
				return true
			}
		}
		return false
	}
	if fits := int64(sort.Search(most, isTooMuch)) - 1; fits >= least && fits < x.call.MaxOutput/answers {
		return fits
	}
	return 0
}

// microUSD is the unit of money in headers with integers. The amounts themselves may have more digits than a structured field.
const (
	microUSD = "micro-usd"
	perMicro = money.One / 1_000_000
)

// inMicros returns applied with its money in microUSD, rounded down.
func inMicros(applied []describe.Applied) []describe.Applied {
	applied = slices.Clone(applied)
	for i := range applied {
		if a := &applied[i]; a.Unit == string(verdict.Money) {
			a.Unit, a.Decision.Remaining, a.Limit.Burst = microUSD, a.Decision.Remaining/perMicro, a.Limit.Burst/perMicro
			a.Limit.Tokens = max(a.Limit.Tokens/perMicro, min(a.Limit.Tokens, 1)) // with 0, a rate would become a quota
		}
	}
	return applied
}

// writeBudget sets the headers with the size and the rest of the budget that has the least left, in dollars.
func writeBudget(h http.Header, applied []describe.Applied) {
	var least *describe.Applied
	for i := range applied {
		a := &applied[i]
		isKnown := a.Unit == string(verdict.Money) && !a.Decision.Degraded && !degraded.WasSkipped(&a.Decision)
		if isKnown && (least == nil || a.Decision.Remaining < least.Decision.Remaining) {
			least = a
		}
	}
	if least != nil {
		h.Set("X-Ratelimit-Limit-Usd", money.Format(least.Limit.Burst))
		h.Set("X-Ratelimit-Remaining-Usd", money.Format(least.Decision.Remaining))
	}
}
