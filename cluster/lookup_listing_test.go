package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/ring"
)

// Node.Lookup with a Listing fetches all matching keys, and returns one LookupResult per member.

func listTeams(t *testing.T, n *cluster.Node) []cluster.LookupResult {
	t.Helper()
	all, err := n.Lookup(t.Context(), func(ring.Member) *cluster.Lookup {
		return &cluster.Lookup{List: &cluster.Listing{Pattern: store.Pattern{Prefix: "4:team"}}}
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestPaginatedListingHasEachKeyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, spent := clustertest.Start(t, "a", "b"), map[string]int64{}
		for i := range int64(400) {
			r := bucket.Request{
				Key: fmt.Sprintf("4:team500:%s%03d", strings.Repeat("<", 497), i), Limit: bucket.Limit{Burst: 1000 + (i+1)/5}, Cost: i + 1,
			}
			if _, err := c.Node("a").Check(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			spent[r.Key] = r.Cost
		}
		for _, f := range listTeams(t, c.Node("a")) {
			for _, k := range f.Listed {
				if want, ok := spent[k.Key]; !ok || k.Level.Spent != want || k.Limit.Burst != 1000+want/5 {
					t.Errorf("%s lists %+v, want it once with %d spent of %d", f.Node, k, want, 1000+want/5)
				}
				delete(spent, k.Key)
			}
		}
		if len(spent) > 0 {
			t.Errorf("%d keys are missing", len(spent))
		}
	})
}
