package billing

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/ring"
)

// WriteRejection writes f in the model API's format.
func (mc *modelCall) WriteRejection(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	out := mc.rejection
	out.Final = mc.isFinal(f)
	if out.Hard = f.After == bucket.Never; out.Hard {
		f.After = 0
	}
	out.Status, out.Message, out.RequestID, out.RetryAfter, out.Path = f.Status, f.Message(), mc.shared.Reservations.ID, f.After, r.URL.Path
	if out.Final {
		out.Status = http.StatusBadRequest
	}
	llm.WriteRefusal(w, mc.route.style, out)
}

// isFinal reports whether f should stop a coding agent: the route opts in, and the wait is longer
// than clients tolerate. Degraded denials, which have no Left, may end at any moment.
func (mc *modelCall) isFinal(f *problem.Problem) bool {
	return mc.shared.Route.LLM.Rejections == "final" && (f.After == bucket.Never || f.Left != nil && f.After > time.Minute)
}

func (mc *modelCall) badRequest(w http.ResponseWriter, err error) *problem.Problem {
	if errors.Is(err, body.ErrNoRoom) {
		return plugin.NoRoom()
	}
	f := problem.BadRequest(err.Error())
	var reqErr *llm.RequestError
	if !errors.As(err, &reqErr) {
		return f
	}
	mc.rejection.Param = reqErr.Param
	switch reqErr.Status {
	case http.StatusRequestEntityTooLarge:
		f = plugin.BodyTooLarge(mc.shared.Route.MaxBody)
		f.Detail = problem.Sentence(reqErr.Reason)
	case http.StatusUnsupportedMediaType:
		f.Reword("encoding", reqErr.Status, "Unsupported content encoding")
		w.Header().Set("Accept-Encoding", llm.AcceptEncoding)
	case http.StatusForbidden:
		f.Reword("unknown-path", reqErr.Status, "Path not allowed")
	}
	return f
}

// Explain rewords budget denials, and adds whether a smaller call would fit.
func (mc *modelCall) Explain(ctx context.Context, f *problem.Problem, by int) {
	a, l := &mc.shared.Verdict().Applied[by], &mc.shared.Verdict().Limits[by]
	mc.rejection.Tokens, mc.rejection.Quota = l.Unit.IsUsage(), plugin.IsQuota(a.Limit) &&
		l.Request.Cost <= a.Limit.Burst && f.After > time.Minute
	switch {
	case l.Unit == verdict.Money:
		mc.explainBudget(ctx, f, by)
		mc.isMoneyDenial = true
	case isSerialLimit(l):
		f.Detail = "Requests of unknown cost run one at a time per caller. The cost of this request is unknown because " +
			"part of its prompt is stored at the provider or its output has no maximum"
	}
	if f.Banned { // a smaller call does not help
		return
	}
	// The first case is a call with a bounded cost that is reserved up front, not incrementally.
	if mc.strict.isOn && mc.slices == nil {
		if tokens := mc.pricer.fittingMaxTokens(); tokens > 0 {
			f.Detail += fmt.Sprintf(". The request would fit with a max_tokens of %d", tokens)
		}
	} else if mc.pricer.fitsWithLess(l) {
		f.Detail += ". The request may fit with a smaller max_tokens"
	}
}

// levelTimeout bounds the spend lookup for a rejection message.
const levelTimeout = 100 * time.Millisecond

// explainBudget restates a denial by limit number by in dollars.
func (mc *modelCall) explainBudget(ctx context.Context, f *problem.Problem, by int) {
	a, l := &mc.shared.Verdict().Applied[by], &mc.shared.Verdict().Limits[by]
	d, cost := &a.Decision, money.Format(l.Request.Cost)
	f.Limit = money.FormatLimit(a.Limit)
	switch {
	case a.Limit.Window == bucket.DenyAll, d.Shed, mc.shared.Verdict().Reason(by) != "":
		return
	case d.Undecided: // the check timed out
		f.Detail = fmt.Sprintf("Budget %q could not be checked: the node that owns it is unresponsive, is missing state, "+
			"or cannot write to disk. The request may be within the budget", l.Name)
		return
	case l.ExceedsBurst():
		f.Detail = fmt.Sprintf("Budget %q (%s) can never admit this request: estimated cost $%s, maximum $%s",
			l.Name, f.Limit, cost, money.Format(a.Limit.Burst))
	case d.Banned:
		f.Detail = fmt.Sprintf("Temporarily banned by budget %q (%s)", l.Name, f.Limit)
	case d.Degraded:
		return
	default:
		f.Detail = fmt.Sprintf("Budget %q (%s) exceeded: estimated cost $%s, %s",
			l.Name, f.Limit, cost, mc.describeBudget(ctx, d, &l.Request))
	}
	f.Title = "Budget exceeded"
}

func (mc *modelCall) describeBudget(ctx context.Context, d *bucket.Decision, r *bucket.Request) string {
	reset := resetSentence(time.Now(), r.Limit, d.ResetAfter)
	used := fmt.Sprintf("at least $%s spent or reserved", money.Format(r.Limit.Burst-d.Remaining))
	if level, ok := mc.levelAt(ctx, d.Node, r); ok {
		used = fmt.Sprintf("$%s spent, $%s reserved by in-flight requests", money.Format(level.Spent), money.Format(level.Reserved))
	}
	return fmt.Sprintf("remaining $%s (%s)%s", money.Format(d.Remaining), used, reset)
}

// resetSentence gives a quota's reset time in its own zone, or "" for a rate.
func resetSentence(now time.Time, l bucket.Limit, wait time.Duration) string {
	switch {
	case !plugin.IsQuota(l) || wait <= 0:
		return ""
	case wait == bucket.Never:
		return ". It does not reset"
	}
	zone, err := time.LoadLocation(l.Zone)
	if err != nil {
		zone = time.UTC
	}
	return ". It resets on " + now.Add(wait).Round(time.Minute).In(zone).Format("2006-01-02 at 15:04 MST")
}

// levelAt queries a node for the spent and reserved amounts of r's bucket.
func (mc *modelCall) levelAt(ctx context.Context, node string, r *bucket.Request) (level store.Level, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, levelTimeout)
	defer cancel()
	found, _ := mc.plugin.services.Limiter.Lookup(ctx, func(m ring.Member) *cluster.Lookup { // empty on error
		if string(m) != node {
			return nil
		}
		return &cluster.Lookup{Levels: []store.Match{{Key: r.Key, Limit: r.Limit}}}
	})
	if len(found) == 0 {
		return level, false
	}
	level, ok = found[0].Levels[r.Key]
	return level, ok
}

// rejectUnpriced rejects r and returns true if a budget applies to an unpriced model or tool.
func (mc *modelCall) rejectUnpriced(w http.ResponseWriter, r *http.Request) bool {
	if !mc.route.countsMoney {
		return false
	}
	limits := mc.shared.Verdict().Limits
	for i, group := range mc.shared.Admission.Models {
		by := slices.IndexFunc(limits, func(l verdict.Limit) bool { return l.Unit == verdict.Money && !l.Shadow && l.Models&(1<<i) != 0 })
		if by < 0 {
			continue
		}
		if f, param := mc.missingPrice(group, limits[by].Name); f != nil {
			mc.shared.Log.DeniedBy, mc.rejection.Param = limits[by].Name, param
			mc.shared.Verdict().Record(f, by)
			mc.shared.Proxy.Reject(w, r, f)
			return true
		}
	}
	return false
}

// missingPrice returns why a budget cannot price the call's models in group, and the request's field
// that causes it, or nil. Unknown paths may omit the model, because most run none. Uploading a batch
// file runs none either, but only then are its tools visible.
func (mc *modelCall) missingPrice(group, limit string) (f *problem.Problem, param string) {
	if at := mc.request.Endpoint; at != llm.Other {
		if model, found := mc.pricer.unpriced(group); found && (model != "" || at != llm.Unknown) {
			return noPrice(model, limit), "model"
		}
	}
	model, kind, found := mc.pricer.unpricedTool(group)
	if !found {
		return nil, ""
	}
	tool, entry := "web search", "the model's entry"
	if kind == money.Images {
		tool = "image generation"
	}
	if mc.route.hasOwnNames {
		entry = "the entry of each account's name for the model"
	}
	return problem.New("no-price", http.StatusBadRequest, "Unknown tool price", fmt.Sprintf(
		"Budget %q requires a price for the %s tool of model %q, and the gateway has none. Remove the tool, "+
			"or ask the gateway operator to set %q in %s in the price file", limit, tool, model, kind, entry)), "tools"
}

func noPrice(model, limit string) *problem.Problem {
	detail := fmt.Sprintf("Budget %q requires a price for model %q, and the gateway has none. Use "+
		"another model, or ask the gateway operator to add it to the price file", limit, model)
	if model == "" {
		detail = fmt.Sprintf("Budget %q requires a model to price the request. Specify one, or ask the gateway operator to set a default price", limit)
	}
	return problem.New("no-price", http.StatusBadRequest, "Unknown model price", detail)
}
