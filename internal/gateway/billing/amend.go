package billing

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/problem"
)

// The gateway may add stream_options (to get a stream's usage) and max_tokens (to bound its cost)
// to a request. If a model rejects one, that is cached as a quirk. Without max_tokens the cost is
// unbounded, so the call is serialized: a caller runs one such call at a time.

// The fields that a model may reject.
const (
	optionsField   = "stream_options"
	maxTokensField = "max_tokens"
)

// errRetryRejected signals that amender.rejection is set.
var errRetryRejected = errors.New("a limit rejected the retry")

// An amender undoes the gateway's body edits, one per retry, while the upstream rejects the body.
type amender struct {
	mc         *modelCall
	hasOptions bool             // the body has the gateway's stream_options
	isRenamed  bool             // both spellings of max_tokens were tried
	blamed     []string         // fields that upstream errors named
	rejection  *problem.Problem // denial of the retry without max_tokens, or nil
	before     *edits           // as they were before the first amendment at the current account, or nil
}

// edits is what an amender changes in its call.
type edits struct {
	edit, secondEdit                 llm.Edit
	strict                           strictBound
	hasOptions, includeUsage, stated bool
}

func (a *amender) save() {
	if mc := a.mc; a.before == nil {
		a.before = &edits{
			mc.shared.Body.Edit, mc.shared.Body.SecondEdit, mc.strict, a.hasOptions, mc.request.IncludeUsage, mc.request.Stated,
		}
	}
}

// undo implements upstream.Options.UndoAmend. A call that was serialized stays so.
func (a *amender) undo() {
	mc, e := a.mc, a.before
	if e == nil {
		return
	}
	e.strict.isSerialized = mc.strict.isSerialized
	mc.shared.Body.Edit, mc.shared.Body.SecondEdit, mc.strict = e.edit, e.secondEdit, e.strict
	mc.request.IncludeUsage, mc.request.Stated = e.includeUsage, e.stated
	*a = amender{mc: mc, hasOptions: e.hasOptions}
}

// begin applies the request's edit, unless the model is known to reject it.
func (a *amender) begin(mc *modelCall) {
	a.mc, a.hasOptions, mc.shared.Body.Edit = mc, mc.request.Edit.Text != "", mc.request.Edit
	if a.hasOptions && a.modelRejects(optionsField) {
		a.dropOptions()
	}
}

func (a *amender) modelRejects(field string) bool {
	return a.mc.route.quirks.has(quirk{a.mc.request.Model, field}, time.Now())
}

// amend implements upstream.Options.Amend. Unless the error names stream_options, they go last,
// because without them a stream's usage is only estimated.
func (a *amender) amend(r *http.Request, res *http.Response) *http.Request {
	mc := a.mc
	if mc == nil || !a.hasOptions && mc.strict.maximum == 0 || mc.link.clientGone() {
		return nil
	}
	a.save()
	r = r.Clone(r.Context())
	canRename := mc.strict.maximum > 0 && !a.isRenamed && mc.request.MaximumEdit(true) != mc.request.MaximumEdit(false)
	switch text := peekError(res); {
	case a.hasOptions && (strings.Contains(text, optionsField) || strings.Contains(text, "include_usage")):
		a.blamed = append(a.blamed, optionsField)
		a.dropOptions()
	case canRename && strings.Contains(text, llm.NewerMaximum):
		a.blamed, a.isRenamed = append(a.blamed, maxTokensField), true
		mc.editMaximum(r, !mc.strict.usesNewerField)
	case mc.strict.maximum > 0:
		a.blamed, mc.shared.Body.SecondEdit = nil, llm.Edit{}
		mc.strict.maximum, mc.strict.isUnbounded, mc.request.Stated = 0, true, false
		if a.rejection = a.readmitSerialized(r); a.rejection != nil {
			return nil
		}
	default:
		a.dropOptions()
	}
	mc.shared.Body.SetBody(r, !a.hasOptions && mc.strict.maximum == 0)
	return r
}

func (a *amender) dropOptions() {
	body := a.mc.shared.Body
	body.Edit = llm.Edit{Skip: body.Edit.Skip}
	a.hasOptions, a.mc.request.IncludeUsage = false, true // so that no event is filtered out
}

// echoed matches request content repeated in an error: URLs and the gateway's stream_options.
var echoed = regexp.MustCompile(`(?i)https?:(\\.|[^"\\])*|stream_options\\*["']: ?\{[^}]*`)

// peekError returns the start of the error, minus echoed content, without consuming res.
func peekError(res *http.Response) string {
	start, _ := io.ReadAll(io.LimitReader(res.Body, 4<<10)) // the next Read repeats any error
	res.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), res.Body), res.Body}
	return echoed.ReplaceAllString(string(start), "")
}

// readmitSerialized readmits the call under serialLimit, and returns any rejection. It first
// refunds tokens and money, which the calls ahead of it may need. Other units and scheduler limits
// keep their decisions.
func (a *amender) readmitSerialized(r *http.Request) *problem.Problem {
	mc := a.mc
	if mc.strict.isSerialized {
		return nil
	}
	v, reserved := mc.shared.Verdict(), &mc.shared.Reservations
	isRenewed := func(l *verdict.Limit) bool { return l.Unit.IsUsage() && !l.Scheduled }
	var unused []settle.Charge
	for _, one := range reserved.All {
		if isRenewed(one.Limit) {
			unused = append(unused, settle.Charge{Reservation: one.Reservation})
		}
	}
	mc.plugin.services.Settler.Release(r.Context(), unused)
	reserved.All = slices.DeleteFunc(reserved.All, func(one plugin.Reserved) bool { return isRenewed(one.Limit) })

	var again, kept []verdict.Limit // new slices: reservations point into v.Limits
	var decisions []problem.Applied
	for i, l := range v.Limits {
		if isRenewed(&l) {
			again = append(again, l)
		} else if i < len(v.Applied) {
			kept, decisions = append(kept, l), append(decisions, v.Applied[i])
		}
	}
	v.Limits = again
	mc.serialize(r.Context())
	denial := mc.shared.Proxy.Readmit(r.WithContext(mc.link.client)) //nolint:contextcheck // the wait ends when the client leaves
	v.Limits, v.Applied = slices.Concat(kept, v.Limits), slices.Concat(decisions, v.Applied)
	return denial
}

// conclude handles the last attempt's outcome. On success it remembers the blamed fields.
func (a *amender) conclude(res *http.Response, err error) (*http.Response, error) {
	switch {
	case err != nil:
		return nil, err
	case a.rejection != nil:
		_ = res.Body.Close()
		return nil, errRetryRejected
	case !mayHaveOutput(res):
		return res, nil
	}
	for _, field := range a.blamed {
		mc := a.mc
		q := (quirk{strings.Clone(mc.request.Model), field})
		if field == maxTokensField && !mc.strict.usesNewerField {
			mc.route.quirks.remove(q)
		} else if mc.route.quirks.add(q, time.Now()) {
			mc.plugin.services.Logger.Warn("upstream rejects a field that the gateway adds; avoiding it for this model",
				"route", mc.shared.Route.Name, "model", plugin.Clip(q.model), "field", field, "expires_in", quirkLifetime)
		}
	}
	return res, nil
}
