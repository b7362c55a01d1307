package main

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/transport/noriapb"
)

// Real nodes start from their saved state, get checks, and have forgotten no quota.
func TestFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("builds noria and starts real processes")
	}
	var out strings.Builder
	if err := measureFaults(t.Context(), []string{"-keys", "100", "-only", "start"}, &out); err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`\| start \| [1-9].* \| 0 of 100 \|`).MatchString(out.String()) {
		t.Errorf("the table is\n%s\nwant a row with some checks, and 0 of 100 quotas forgotten", &out)
	}
}

// A denial and an error both count as rejected. A degraded response counts as degraded, whether or
// not it allows the request.
func TestEffectCounts(t *testing.T) {
	var e effect
	e.record(time.Millisecond, &noriapb.CheckResponse{Allowed: true}, nil)
	e.record(time.Second, nil, errors.New("undecided"))
	e.record(0, &noriapb.CheckResponse{Source: noriapb.Source_SOURCE_DEGRADED}, nil)
	e.record(0, &noriapb.CheckResponse{Allowed: true, Source: noriapb.Source_SOURCE_DEGRADED}, nil)
	if e.checks != 4 || e.longest != time.Second || e.rejected != 2 || e.degraded != 2 {
		t.Errorf("%d checks, the longest of %v, %d rejected, %d degraded; want 4, 1s, 2 and 2", e.checks, e.longest, e.rejected, e.degraded)
	}
}
