package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Refilled buckets are omitted from a retry, which shifts others into parcels that have
// already arrived.
func TestRetriedHandoffSkipsNoBucket(t *testing.T) {
	for _, protocol := range []uint32{8, 9} {
		t.Run(fmt.Sprint("version ", protocol), func(t *testing.T) { testRetriedHandoff(t, protocol) })
	}
}

func testRetriedHandoff(t *testing.T, protocol uint32) {
	const quotas = 3*maxParcelEntries + 50      // four parcels per attempt
	for _, lost := range [][]int{{1}, {1, 2}} { // two messages per attempt
		tc := newTestClusterOf(t, protocol, "a", "b")
		a, b := tc.cores["a"], tc.cores["b"]
		p := slices.IndexFunc(a.parts, func(q partition) bool { return q.state == holding })
		for i := range quotas {
			tc.takeTokens(p, fmt.Sprint("quota", i), 10)
			if i%10 == 0 {
				rate := bucket.Request{Key: fmt.Sprint("rate", i), Limit: bucket.MustParseLimit("50/s"), Cost: 1}
				if _, err := a.Store.Take(tc.now, p, &rate); err != nil {
					t.Fatal(err)
				}
			}
		}
		sent := -1
		tc.drop = func(_, _ ring.Member, m *Message) bool {
			if m.Kind != Handoff || !slices.ContainsFunc(m.Parts, func(pl Parcel) bool { return int(pl.Partition) == p }) {
				return m.Kind == Replicate
			}
			sent++
			return slices.Contains(lost, sent)
		}
		tc.setMembers("-a", "b")
		tc.exchange()
		tc.advance(time.Second)
		got := slices.DeleteFunc(b.Store.Export(tc.now, p), func(s bucket.State) bool { return !strings.HasPrefix(s.Key, "quota") })
		if !b.Holds(ring.Partition(p)) || len(got) != quotas || sent <= slices.Max(lost) {
			t.Errorf("after the loss of the messages %v of %d, b has %d of %d spent quotas; it holds them: %v",
				lost, sent+1, len(got), quotas, b.Holds(ring.Partition(p)))
		}
	}
}
