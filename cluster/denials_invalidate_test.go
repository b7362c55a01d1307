package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestRefundDropsCachedDenialsEverywhere(t *testing.T) {
	testtier.Slow(t)
	const reservation = "r"
	for name, give := range map[string]func(n *cluster.Node, key string, l bucket.Limit) error{
		"settle": func(n *cluster.Node, key string, _ bucket.Limit) error {
			_, err := n.Settle(context.Background(), bucket.Settlement{Key: key, ID: reservation})
			return err
		},
		"refund": func(n *cluster.Node, key string, l bucket.Limit) error {
			_, err := n.GiveBack(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1})
			return err
		},
		"reset": func(n *cluster.Node, key string, _ bucket.Limit) error { return n.Reset(context.Background(), key) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, l := clustertest.Start(t, "a", "b", "c"), limit(t, "1/m burst 1")
				c.Net.SetLatency(2 * time.Millisecond)
				for i := range 10 {
					for _, holder := range c.Names() {
						key := c.KeyAt(holder, fmt.Sprint("k", i))
						take := func(node string, r bucket.Request) bool {
							r.Key, r.Limit, r.Cost = key, l, 1
							d, err := c.Node(node).Check(context.Background(), r)
							if err != nil {
								t.Fatal(err)
							}
							return d.Allowed
						}
						if !take("a", bucket.Request{ID: reservation, Reserve: time.Minute}) {
							t.Fatal("a full bucket denies")
						}
						for _, node := range c.Names() {
							if take(node, bucket.Request{}) {
								t.Fatal("an empty bucket allows")
							}
						}
						giver, next := c.Names()[i%3], c.Names()[(i+1+i/3%2)%3]
						if err := give(c.Node(giver), key, l); err != nil {
							t.Fatal(err)
						}
						if !take(next, bucket.Request{}) {
							t.Errorf("%s denies a key of %s that got its token back at %s", next, holder, giver)
						}
					}
				}
			})
		})
	}
}
