package cluster_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

func TestFullNodeReportsRejectedAndDroppedQuotas(t *testing.T) {
	const room = 30
	for _, end := range []string{"leaves", "is killed"} {
		t.Run(end, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				var log logBuffer
				c := clustertest.StartWith(t,
					clustertest.Setup{Config: func(c *cluster.Config) { c.MaxKeys = 32; log.config(c) }}, "a", "b")
				r := bucket.Request{Limit: limit(t, "quota 100 per month"), Cost: 1, Durability: bucket.Sync}
				var keys []string
				for i := range 2 * room {
					r.Key = c.KeyAt(c.Names()[i%2], fmt.Sprint("team ", i, " "))
					must(t, c.Node("b").Charge(t.Context(), r)) // a check would leave room for other limits
					keys = append(keys, r.Key)
				}
				r.Key = c.KeyAt("a", "new")
				if _, err := c.Node("b").Check(t.Context(), r); !errors.Is(err, bucket.ErrFull) ||
					!strings.Contains(err.Error(), "--max-keys") {
					t.Errorf("a new key: %v, want ErrFull with the flag", err)
				}
				if end == "leaves" {
					c.Leave("b")
				} else {
					c.Kill("b")
				}
				time.Sleep(15 * time.Second)
				lost := 0
				for _, key := range keys {
					d, err := c.Node("a").Peek(t.Context(), key, r.Limit)
					must(t, err)
					lost += int(d.Remaining - 99)
				}
				if s := c.Node("a").Status(); lost != room || s.QuotasDropped != room || s.QuotasRefused != 1 {
					t.Errorf("%d quotas are lost; the status has %d as dropped and %d as rejected, want %d and 1",
						lost, s.QuotasDropped, s.QuotasRefused, room)
				}
				for _, line := range []string{"new quota keys rejected", "quota spend dropped"} {
					if n := log.count(line); n < 1 || n > 2 {
						t.Errorf("the log has %q %d times", line, n)
					}
				}
			})
		})
	}
}
