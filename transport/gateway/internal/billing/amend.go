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

	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// The fields that a model may reject.
const (
	optionsField = "stream_options"
	maximumField = "max_tokens"
)

// errRetryRefused ends a call that has an amender.refusal.
var errRetryRefused = errors.New("a limit rejected the retry")

// An amender takes back what the gateway added to a call's body, one change per retry, while the upstream finds the body invalid.
type amender struct {
	mc         *modelCall
	hasOptions bool             // the body has the gateway's stream_options
	isRenamed  bool             // both names of the maximum were tried
	blamed     []string         // fields that the upstream's errors named, and that were then replaced or removed
	refusal    *problem.Problem // why the call may not be retried without a maximum, or nil
}

// begin applies the edit that the request of mc needs, unless its model rejects that.
func (a *amender) begin(mc *modelCall) {
	a.mc, a.hasOptions, mc.shared.Body.Edit = mc, mc.request.Edit.Text != "", mc.request.Edit
	if a.hasOptions && a.modelRejects(optionsField) {
		a.dropOptions()
	}
}

// modelRejects reports whether the call's model has recently rejected field.
func (a *amender) modelRejects(field string) bool {
	return a.mc.route.quirks.has(quirk{a.mc.request.Model, field}, time.Now())
}

// amend implements upstream.Options.Amend. Unless the error names stream_options, they are removed last, because a stream without
// them is charged an estimate.
func (a *amender) amend(r *http.Request, res *http.Response) *http.Request {
	mc := a.mc
	if mc == nil || !a.hasOptions && mc.strict.maximum == 0 || mc.link.hasLeft() {
		return nil
	}
	r = r.Clone(r.Context())
	canRename := mc.strict.maximum > 0 && !a.isRenamed && mc.request.MaximumEdit(true) != mc.request.MaximumEdit(false)
	switch text := peekError(res); {
	case a.hasOptions && (strings.Contains(text, optionsField) || strings.Contains(text, "include_usage")):
		a.blamed = append(a.blamed, optionsField)
		a.dropOptions()
	case canRename && strings.Contains(text, llm.NewerMaximum):
		a.blamed, a.isRenamed = append(a.blamed, maximumField), true
		mc.editMaximum(r, !mc.strict.isNewer)
	case mc.strict.maximum > 0:
		a.blamed, mc.shared.Body.SecondEdit = nil, llm.Edit{}
		mc.strict.maximum, mc.strict.isEndless, mc.request.Stated = 0, true, false
		if a.refusal = a.readmitAlone(r); a.refusal != nil {
			return nil
		}
	default:
		a.dropOptions()
	}
	mc.shared.Body.SetBody(r, !a.hasOptions && mc.strict.maximum == 0)
	return r
}

// dropOptions removes the gateway's stream_options from the body.
func (a *amender) dropOptions() {
	body := a.mc.shared.Body
	body.Edit = llm.Edit{Skip: body.Edit.Skip}
	a.hasOptions, a.mc.request.IncludeUsage = false, true // the client did not ask for usage, but no event is removed from this answer
}

// echoed matches the parts of an error that repeat the request: a URL with the rest of its string, and the gateway's stream_options.
var echoed = regexp.MustCompile(`(?i)https?:(\\.|[^"\\])*|stream_options\\*["']: ?\{[^}]*`)

// peekError returns the start of the error in res, without what it echoes. res can still be forwarded.
func peekError(res *http.Response) string {
	start, _ := io.ReadAll(io.LimitReader(res.Body, 4<<10)) // after an error, the next Read fails too
	res.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), res.Body), res.Body}
	return echoed.ReplaceAllString(string(start), "")
}

// readmitAlone admits the call again as one of unknown size, and returns the refusal or nil. It returns its tokens and money first,
// because the calls that it waits for may spend them. Limits in other units and those of a scheduler keep their decisions.
func (a *amender) readmitAlone(r *http.Request) *problem.Problem {
	mc := a.mc
	if mc.strict.isAlone {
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

	var again, kept []verdict.Limit // new slices, because the remaining reservations point into v.Limits
	var decisions []describe.Applied
	for i, l := range v.Limits {
		if isRenewed(&l) {
			again = append(again, l)
		} else if i < len(v.Applied) {
			kept, decisions = append(kept, l), append(decisions, v.Applied[i])
		}
	}
	v.Limits = again
	mc.runAlone(r.Context())
	refusal := mc.shared.Proxy.Readmit(r.WithContext(mc.link.client)) //nolint:contextcheck // the wait ends when the client leaves
	v.Limits, v.Applied = slices.Concat(kept, v.Limits), slices.Concat(decisions, v.Applied)
	return refusal
}

// conclude takes and returns the outcome of the last attempt. After a success, it remembers the fields that the upstream blamed.
func (a *amender) conclude(res *http.Response, err error) (*http.Response, error) {
	switch {
	case err != nil:
		return nil, err
	case a.refusal != nil:
		_ = res.Body.Close() // the response is not used
		return nil, errRetryRefused
	case !hasAnswer(res):
		return res, nil
	}
	for _, field := range a.blamed {
		mc := a.mc
		q := (quirk{strings.Clone(mc.request.Model), field})
		if field == maximumField && !mc.strict.isNewer {
			mc.route.quirks.remove(q)
		} else if mc.route.quirks.add(q, time.Now()) {
			mc.plugin.services.Logger.Warn("upstream rejects a field that the gateway adds; avoiding it for this model",
				"route", mc.shared.Route.Name, "model", plugin.Clip(q.model), "field", field, "expires_in", quirkLifetime)
		}
	}
	return res, nil
}
