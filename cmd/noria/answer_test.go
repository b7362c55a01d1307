package main

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/transport/noriapb"
)

// An undecided check is shown as such, and without a number of remaining tokens.
func TestUndecidedAnswerIsShown(t *testing.T) {
	late := &noriapb.CheckResponse{Undecided: true, RetryAfterNs: 1e9, Source: noriapb.Source_SOURCE_DEGRADED, Node: "a"}
	checks := []*noriapb.CheckRequest{{Key: "k", Limit: "10/d"}}
	a := &noriapb.CheckAllResponse{Undecided: true, DeniedBy: "k", RetryAfterNs: 1e9, Checks: []*noriapb.CheckResponse{late}}
	var (
		text  strings.Builder
		plain paint
	)
	answerText(plain, checks, a)(&text)
	if got := text.String(); !strings.HasPrefix(got, "undecided: the holder did not answer in time\n") || strings.Contains(got, "remaining") {
		t.Errorf("the text is\n%s", got)
	}
	if got := answerJSON(checks, a); !got.Undecided || got.Allowed {
		t.Errorf("the JSON has %+v, want it undecided", got)
	}
}
