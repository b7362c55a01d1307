package ctl

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/noriapb"
)

// A CheckResult is a decision in the HTTP API's format.
type CheckResult struct {
	Allowed      bool   `json:"allowed"`
	Limit        string `json:"limit"`
	Remaining    int64  `json:"remaining"`
	RetryAfterMS int64  `json:"retry_after_ms"`
	ResetAfterMS int64  `json:"reset_after_ms"`
	Node         string `json:"node"`
	Source       string `json:"source"`
	DeniedBy     string `json:"denied_by"`
	Undecided    bool   `json:"undecided,omitempty"`
	Reason       string `json:"reason,omitempty"`
	Banned       bool   `json:"banned,omitempty"`
	DelayMS      int64  `json:"delay_ms,omitempty"`

	Checks []CheckResult `json:"checks,omitempty"` // set if there were several
}

// checkJSON converts a, the gRPC response for checks, to the HTTP API's format.
func checkJSON(checks []*noriapb.CheckRequest, a *noriapb.CheckAllResponse) CheckResult {
	all := make([]CheckResult, len(a.GetChecks()))
	main := 0
	for i, c := range a.GetChecks() {
		all[i] = singleResult(checks[i], c)
		if all[main].Allowed && (!c.GetAllowed() || c.GetRemaining() < all[main].Remaining) ||
			all[main].Undecided && !c.GetAllowed() && !c.GetUndecided() {
			main = i
		}
	}
	if len(all) == 0 {
		return CheckResult{Allowed: a.GetAllowed(), DeniedBy: a.GetDeniedBy()}
	}
	whole := all[main]
	whole.Allowed, whole.DeniedBy = a.GetAllowed(), a.GetDeniedBy()
	whole.RetryAfterMS, whole.DelayMS = millis(nanos(a.GetRetryAfterNs())), millis(nanos(a.GetDelayNs()))
	if len(all) > 1 {
		whole.Checks = all
	}
	return whole
}

func singleResult(q *noriapb.CheckRequest, c *noriapb.CheckResponse) CheckResult {
	a := CheckResult{
		Allowed: c.GetAllowed(), Limit: q.GetLimit(), Remaining: c.GetRemaining(), Node: c.GetNode(), Source: sourceOf(c),
		Banned: c.GetBanned(), ResetAfterMS: millis(nanos(c.GetResetAfterNs())),
		DelayMS: millis(nanos(c.GetDelayNs())), Undecided: c.GetUndecided(), Reason: c.GetReason(),
	}
	if !a.Allowed {
		a.DeniedBy, a.RetryAfterMS = q.GetKey(), millis(nanos(c.GetRetryAfterNs()))
	}
	return a
}

func sourceOf(c *noriapb.CheckResponse) string {
	return strings.ToLower(strings.TrimPrefix(c.GetSource().String(), "SOURCE_"))
}

// millis returns d in milliseconds, rounded up; -1 for never.
func millis(d time.Duration) int64 {
	if d == bucket.Never {
		return -1
	}
	return int64((d + time.Millisecond - 1) / time.Millisecond)
}

func checkText(c cli.Colorizer, checks []*noriapb.CheckRequest, a *noriapb.CheckAllResponse) func(io.Writer) {
	return func(w io.Writer) {
		verdict := c.Green("allowed")
		switch reason := checkJSON(checks, a).Reason; {
		case reason != "":
			verdict = c.Red("undecided") + ": " + cli.Printable(reason)
		case a.GetUndecided():
			verdict = c.Red("undecided") + ": the holder"
			if len(checks) > 1 {
				verdict += " of " + keyText(a.GetDeniedBy())
			}
			verdict += " did not respond in time"
		case !a.GetAllowed():
			verdict = c.Red("denied")
		}
		if len(checks) == 1 {
			one := a.GetChecks()[0]
			if one.GetBanned() {
				verdict += ": the key is banned"
			}
			fmt.Fprintln(w, verdict)
			cli.Table(w, decisionRows(one)...)
			return
		}
		if !a.GetAllowed() && !a.GetUndecided() {
			verdict += " by " + keyText(a.GetDeniedBy()) + ", nothing was charged"
		}
		fmt.Fprintln(w, verdict)
		rows := []string{cli.Row("  KEY", "LIMIT", "ALLOWED", "REMAINING", "RETRY AFTER", "NODE", "SOURCE")}
		for i, one := range a.GetChecks() {
			allowed, remaining, source := yesNo(one.GetAllowed()), "unknown", sourceOf(one)
			switch {
			case one.GetUndecided():
				allowed = "undecided"
			case hasLevel(one):
				remaining = cli.Count(one.GetRemaining())
			case one.GetAllowed() && one.GetNode() == "":
				allowed, source = "not checked", ""
			}
			if one.GetBanned() {
				allowed = "banned"
			}
			rows = append(rows, cli.Row("  "+keyText(checks[i].GetKey()), checks[i].GetLimit(), allowed, remaining,
				cli.FormatDuration(nanos(one.GetRetryAfterNs())), one.GetNode(), source))
		}
		cli.Table(w, rows...)
	}
}

// keyText decodes and escapes a key for the terminal.
func keyText(key string) string { return cli.Printable(keyparts.Show(key)) }

// hasLevel reports whether c has a token count, which degraded and skipped checks lack.
func hasLevel(c *noriapb.CheckResponse) bool {
	return c.GetSource() != noriapb.Source_SOURCE_DEGRADED && c.GetNode() != ""
}

func decisionRows(c *noriapb.CheckResponse) (rows []string) {
	if hasLevel(c) {
		rows = append(rows, cli.Row("  remaining", cli.Count(c.GetRemaining())))
	}
	if !c.GetAllowed() {
		rows = append(rows, cli.Row("  retry after", cli.FormatDuration(nanos(c.GetRetryAfterNs()))))
	}
	if d := nanos(c.GetDelayNs()); d > 0 {
		rows = append(rows, cli.Row("  wait first", cli.FormatDuration(d)))
	}
	if hasLevel(c) {
		rows = append(rows, cli.Row("  full after", cli.FormatDuration(nanos(c.GetResetAfterNs()))))
	}
	return append(rows, cli.Row("  node", c.GetNode()), cli.Row("  source", sourceOf(c)))
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
