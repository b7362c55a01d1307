package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Node.Lookup scans the members for matching keys, and returns one LookupResult per member. Lookup.MaxKeys
// caps the keys returned per pattern. The query travels as a peer request.

func lookupEverywhere(t *testing.T, n *cluster.Node) []cluster.LookupResult {
	t.Helper()
	all, err := n.Lookup(t.Context(), func(ring.Member) *cluster.Lookup {
		return &cluster.Lookup{Patterns: []store.Pattern{{Prefix: "1:l"}}, MaxKeys: 1000}
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// An oversized response is truncated, but still counts all keys.
func TestLookFitsIntoMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		const keys = 400
		for i := range keys {
			c.Spend(fmt.Sprintf("1:l%03d%s", i, strings.Repeat("\x01", 500)), limit(t, "1/h"), 1) // six bytes each in JSON
		}
		all := lookupEverywhere(t, c.Node("a"))
		if len(all) != 2 || all[0].Err != nil || all[1].Err != nil {
			t.Fatalf("findings: %+v", all)
		}
		own, other := all[0].Matches[0], all[1].Matches[0]
		if own.Count+other.Count != keys || len(own.Keys) != own.Count || len(other.Keys) == 0 || len(other.Keys) >= other.Count {
			t.Errorf("a has %d of %d keys, and b %d of %d", len(own.Keys), own.Count, len(other.Keys), other.Count)
		}
	})
}

// Scans are asynchronous, and expire if nobody fetches them.
func TestScansAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		for i := range 16 {
			reqs := []protocol.Request{{Op: protocol.OpReport, Body: fmt.Appendf(nil, `{"lookup":{"patterns":[{"prefix":"1:l"}]},"scan":%d}`, i)}}
			c.Node("b").Handle("a", reqs)
			if string(reqs[0].Response.Body) != `{"scanning":true}` {
				t.Fatalf("scan %d gets %s", i, reqs[0].Response.Body)
			}
		}
		if all := lookupEverywhere(t, c.Node("a")); all[0].Err != nil || !strings.Contains(fmt.Sprint(all[1].Err), "busy with 16") {
			t.Errorf("the errors are %v and %v, want that b is busy", all[0].Err, all[1].Err)
		}
		time.Sleep(3 * time.Second)
		if err := lookupEverywhere(t, c.Node("a"))[1].Err; err != nil {
			t.Errorf("later: %v", err)
		}
	})
}
