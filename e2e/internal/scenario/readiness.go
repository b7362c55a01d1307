package scenario

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"
)

// Readiness is the rule that /readyz?strict agrees with a node's responses.
const Readiness Rule = "readiness"

const (
	probeInterval = 250 * time.Millisecond

	// readinessLag is the longest time within which "a gateway follows" the holders.
	readinessLag = 3 * time.Second

	// outageWait is from "Once a holder has lacked a quorum for 2.25 s, on_lost decides without waiting".
	outageWait = fenceTime + time.Second

	// minEvidence is how many responses show that a node serves all keys, or none.
	minEvidence = 5
)

// A Verdict is a period in which all probes of a node's /readyz?strict had the same result.
type Verdict struct {
	span
	Node    string
	IsReady bool
	Text    string // of the last response
}

// probe records the strict readiness of the processes that get checks.
func (r *runner) probe(serving []*process) {
	if r.now() < r.nextProbe {
		return
	}
	r.nextProbe = r.now() + probeInterval
	request := httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/readyz?strict", nil)
	for _, p := range serving {
		response := httptest.NewRecorder()
		p.admin.ServeHTTP(response, request)
		isReady := response.Code == http.StatusOK
		if v := p.verdict; v == nil || v.IsReady != isReady || r.now()-v.to > 2*probeInterval {
			p.verdict = &Verdict{from: r.now(), Node: p.name, IsReady: isReady}
			r.history.Verdicts = append(r.history.Verdicts, p.verdict)
		}
		p.verdict.to, p.verdict.Text = r.now(), strings.TrimSpace(response.Body.String())
	}
}

// checkReadiness compares a verdict with the node's responses. /readyz?strict "returns 503 on a node
// that lacks a quorum". The converse of each rule below is unsound: a node with a quorum may have
// lost the holders of most keys, and one without may forward checks to holders that have one.
func (c *checker) checkReadiness(v *Verdict) {
	checks := filter(c.Calls, func(call Call) bool { return call.Node == v.Node && !call.IsSettlement && call.overlaps(v.span) })
	if !v.IsReady {
		for _, s := range c.gaps(checks, v.span, (*Call).isDegraded) {
			if !c.lacksQuorum(s, only(v.Node)) && !slices.ContainsFunc(c.splitBrains, s.overlaps) {
				c.report(Readiness, s.to, "%s has a quorum, and degraded no check since %v, but said %q", v.Node, s.from, v.Text)
			}
		}
	}
	for _, o := range filter(c.outages, func(o *outage) bool { return o.node == v.Node && o.overlaps(v.span) }) {
		both := span{max(o.from, v.from), min(o.to, v.to)}
		switch {
		case c.isSlow(both):
		case v.IsReady:
			for _, s := range c.gaps(checks, both, func(call *Call) bool { return call.Err == nil && !call.isDegraded() }) {
				c.report(Readiness, s.to, "%s has no quorum, and got no decision since %v, but said %q", v.Node, s.from, v.Text)
			}
		default:
			c.checkWaits(v, checks, both)
		}
	}
}

// gaps returns the parts of s that outlast readinessLag, and in which many checks began, but no
// response matched.
func (m *model) gaps(checks []Call, s span, matches func(*Call) bool) (all []span) {
	ends := []time.Duration{s.from}
	for _, call := range checks {
		if matches(&call) && call.to > s.from && call.to < s.to {
			ends = append(ends, call.to)
		}
	}
	for i, end := range append(ends[1:], s.to) {
		gap := span{ends[i], end}
		began := filter(checks, func(call Call) bool { return call.from >= gap.from && call.from < gap.to })
		if gap.to-gap.from > readinessLag+m.transit() && len(began) >= minEvidence {
			all = append(all, gap)
		}
	}
	return all
}

// checkWaits verifies that checks stop waiting at a node that reports an outage throughout s, "unless
// a holder that it reaches still waits too", as one does that has just started.
func (c *checker) checkWaits(v *Verdict, checks []Call, s span) {
	for _, call := range checks {
		isOverdue := call.from > s.from+outageWait && c.next(call.from-outageWait, is(Start)) > call.to
		if isOverdue && min(call.to, s.to)-call.from > shortTimeout {
			c.report(Readiness, call.to, "%s has said %q since %v, but waited: %v", v.Node, v.Text, s.from, &call)
			return
		}
	}
}
