package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/redis"
)

func TestSlidingAndBan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b")
		c, key := serve(t, nodes.Node("a"), redis.Config{})(), nodes.KeyAt("b", "ann")
		c.do("HELLO 3")
		expect := func(command string, banned time.Duration) {
			t.Helper()
			got := fields(c.do(command+" "+key, "sliding 1 per 1s ban 1m"))
			wait, _ := got["retry_after_ms"].(int64)
			if _, isMarked := got["banned"]; got["allowed"] != (banned == 0) || isMarked != (banned > 0) ||
				(time.Duration(wait)*time.Millisecond).Round(time.Second) != banned {
				t.Errorf("%s: got %v, want a ban of %v", command, got, banned)
			}
		}
		expect("NORIA.CHECK", 0)
		expect("NORIA.PEEK", 0)
		expect("NORIA.CHECK", time.Minute)
		time.Sleep(2 * time.Second)
		expect("NORIA.PEEK", 58*time.Second)
		expect("NORIA.CHECK", 58*time.Second)
		c.do("DEL " + key)
		expect("NORIA.CHECK", 0)
	})
}

// Libraries that know no bans see a blocked key as over its limit until the block ends.
func TestBlockedKeyInLibraries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		c := serve(t, n, redis.Config{})()
		for _, key := range []string{"ann", "rate:ann", "rlflx:ann"} {
			if err := n.Block(t.Context(),
				bucket.Request{Key: key, Limit: bucket.Limit{Tokens: 5, Per: time.Minute, Burst: 5}}, time.Hour); err != nil {
				t.Fatal(err)
			}
		}
		for _, one := range [][2]string{
			{"CL.THROTTLE ann 4 5 60", "[1 5 0 3600 "},
			{allowN + "5 5 60 1", "[0 0 3600 "},
			{allowAtMost + "5 5 60 3", "[0 0 3600 "},
			{flexible + "1 60 5 60", "[6 3600000]"},
			{flexible + "1 60", "[100000000000000000 3600000]"},
		} {
			if got := fmt.Sprint(c.do(one[0])); !strings.HasPrefix(got, one[1]) {
				t.Errorf("%s: got %s, want %s", one[0], got, one[1])
			}
		}
	})
}

// A limit that is full of bans rejects new keys with an error that names the bound.
func TestBansFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.MaxKeys = 800 }}, "a").Node("a")
		c, got := serve(t, n, redis.Config{})(), ""
		for i := range 2 * 101 {
			got = fmt.Sprint(c.do(fmt.Sprint("NORIA.CHECK user", i/2), "1/h ban 1h"))
		}
		if !strings.HasPrefix(got, "-TRYAGAIN") || !strings.Contains(got, "100") {
			t.Errorf("got %s, want TRYAGAIN with the bound of 100", got)
		}
	})
}
