package scenario

import (
	"testing"
	"time"
)

// A crash justifies a record per key only while a copy may still return.
func TestCheckFootprint(t *testing.T) {
	const returns = "10s kill b; 11s start b; 12s replicated;"
	for _, tc := range []struct {
		options, events string
		most            int
	}{
		{"", "", 1},
		{"", "10s kill b; 12s replicated", 2},
		{"", returns, 1},
		{"", returns + "13s kill b; 14s start b; 20s replicated", 2},
		{"", returns + "30s kill b", 1},
		{"", "10s kill b; 10s vanish b; 11s start b; 12s replicated", 3},
		{"", "10s partition b; 11s heal b; 12s replicated", 3},
		{"state", returns, 3},
		{"", "5s stop c; 6s exited c;" + returns, 2},
		{"", "5s stop c; 6s exited c; 10s kill a; 11s start a; 12s replicated", 4},
	} {
		h := &History{Setup: mustParse(t, "cluster "+tc.options).Setup, Events: parseEvents(t, "0s start a; 1ms start b c; 1s admitted a b c;"+tc.events)}
		for _, records := range []int{tc.most, tc.most + 1} {
			h.Footprints = []Footprint{{At: 20 * time.Second, Node: "a", Records: records}}
			if got := Check(h); violates(got, MemoryBound) != (records > tc.most) {
				t.Errorf("%s %s: %d records per key give %v, but the bound is %d", tc.options, tc.events, records, got, tc.most)
			}
		}
	}
}
