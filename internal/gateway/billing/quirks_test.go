package billing

import (
	"strconv"
	"testing"
	"time"
)

// A quirk records that a model rejects a request field that the gateway adds.

func TestQuirksAreBounded(t *testing.T) {
	var qs quirks
	now := time.Unix(1, 0)
	for i := range maxQuirks + 1 {
		if got := qs.add(quirk{model: strconv.Itoa(i)}, now); got != (i < maxQuirks) {
			t.Fatalf("adding quirk %d returns %t", i, got)
		}
	}
	if q := (quirk{model: "0"}); !qs.has(q, now) || qs.has(q, now.Add(quirkLifetime)) {
		t.Error("a quirk does not last for its lifetime")
	}
	if !qs.add(quirk{}, now.Add(quirkLifetime)) || len(qs.expires) != 1 {
		t.Errorf("%d quirks remain after their lifetime, want only the new one", len(qs.expires))
	}
}
