package redis_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/redis"
)

// flexibleCommand adds points to key for a minute.
func flexibleCommand(key string, points int64, limit string) string {
	return strings.Replace(flexible, "rlflx:ann", key, 1) + fmt.Sprint(points, " 60 ", limit)
}

func awaitMinute() { time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) }

// The model is a plain counter that expires with its window.
func TestFlexibleIsACounter(t *testing.T) {
	testtier.Slow(t)
	limits := []string{"5 60", "1 60", "0 60", "-3 60", "2.5 1.5", "1000000000 60", "5000000000 60", "1e+21 60", "undefined undefined", ""}
	amounts := []int64{0, 1, 1, 1, 1, 2, 3, 10, -1, -2, -10, 400_000_000, 1_000_000_000, -1_000_000_000, 7_000_000_000, -7_000_000_000}
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		var clients []*client
		for _, name := range nodes.Names() {
			clients = append(clients, serve(t, nodes.Node(name), redis.Config{})())
		}
		random := rand.New(rand.NewPCG(3, 4))
		for window := range 4 {
			awaitMinute()
			counts, end := make([]int64, len(limits)), time.Now().Add(time.Minute)
			for range 15 {
				time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond)
				pipeline, wants := "", []int64{}
				for range 1 + random.IntN(30) {
					i, points := random.IntN(len(limits)), amounts[random.IntN(len(amounts)-window%2*5)]
					counts[i] = max(counts[i]+points, 0)
					pipeline, wants = pipeline+flexibleCommand(fmt.Sprint("user", i), points, limits[i])+"\r\n", append(wants, counts[i])
				}
				c, left := clients[random.IntN(len(clients))], time.Until(end).Milliseconds()
				go c.write(pipeline)
				for i, want := range wants {
					reply := c.read()
					got, _ := reply.([]any)
					if len(got) != 2 || got[0] != want || got[1].(int64) > left || got[1].(int64) < left-100 {
						t.Fatalf("reply %d is %v, want %d and about %d ms, to\n%s", i, reply, want, left, pipeline)
					}
				}
			}
		}
	})
}

// Concurrent requests at all nodes get each count once, within the limit and beyond it.
func TestFlexibleCountsEachPointOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		awaitMinute()
		var (
			wg   sync.WaitGroup
			seen sync.Map
		)
		for i := range 6 {
			c := serve(t, nodes.Node(nodes.Names()[i%3]), redis.Config{})()
			wg.Go(func() {
				for range 20 {
					count := c.do(flexibleCommand("ann", 1, "30 60")).([]any)[0].(int64)
					if _, twice := seen.LoadOrStore(count, true); twice || count < 1 || count > 120 {
						t.Errorf("the count %d comes twice, or is not from 1 to 120", count)
					}
				}
			})
		}
		wg.Wait()
	})
}

func TestFlexiblePenaltyIsReplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		c, key := serve(t, nodes.Node("a"), redis.Config{})(), nodes.KeyAt("c", "user")
		awaitMinute()
		c.do(flexibleCommand(key, 1, "5 60"))
		time.Sleep(time.Second)
		c.do(flexibleCommand(key, 10, "5 60"))
		time.Sleep(time.Second)
		nodes.Kill("c")
		time.Sleep(10 * time.Second)
		if got := c.do(flexibleCommand(key, 1, "5 60")).([]any)[0]; got != int64(12) {
			t.Errorf("the count is %v, want 12", got)
		}
	})
}

// The node admits only its share of the limit, and nothing if the limit is unknown.
func TestFlexibleWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		c := serve(t, nodes.Node("a"), redis.Config{})()
		nodes.Cut("a")
		time.Sleep(10 * time.Second)
		awaitMinute()
		for i, step := range []struct{ key, limit, want string }{
			{"ann", "6 60", "[1 "},
			{"ann", "6 60", "[1 "},
			{"ann", "6 60", "-TRYAGAIN "},
			{"bob", "", "-TRYAGAIN "},
			{"eve", "0 60", "[1 "},
		} {
			if got := fmt.Sprint(c.do(flexibleCommand(step.key, 1, step.limit))); !strings.HasPrefix(got, step.want) {
				t.Errorf("step %d returned %s, want %s", i, got, step.want)
			}
		}
	})
}

// A key beyond LimitKeys does not get a bucket of its own by being denied.
func TestFlexibleKeepsKeysInTheSharedBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.LimitKeys = 2 }}, "a")
		c := serve(t, nodes.Node("a"), redis.Config{})()
		awaitMinute()
		admitted := 0
		for i := range 200 {
			if c.do(flexibleCommand(fmt.Sprint("user", i/10), 1, "3 60")).([]any)[0].(int64) <= 3 {
				admitted++
			}
		}
		if admitted != 9 {
			t.Errorf("%d requests are admitted, want 3 for each of two keys and 3 for all others", admitted)
		}
	})
}

// Metrics have one decision for each request, with its real outcome.
func TestFlexibleMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := instrument(clustertest.Start(t, "a").Node("a"))
		c := serve(t, w.limiter, redis.Config{})()
		awaitMinute()
		for _, points := range []int64{1, 1, 1, 1, 10} {
			c.do(flexibleCommand("ann", points, "2 60"))
		}
		if diff := cmp.Diff(map[string]int{"allowed": 2, "denied": 3}, w.sums(t, "noria_decisions_total", "outcome")); diff != "" {
			t.Errorf("decisions (-want +got):\n%s", diff)
		}
	})
}
