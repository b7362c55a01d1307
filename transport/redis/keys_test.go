package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/redis"
)

// doWithKey sends words with KEY replaced by key.
func (c *client) doWithKey(key string, words ...string) string {
	c.t.Helper()
	words = slices.Clone(words)
	words[slices.Index(words, "KEY")] = key
	return fmt.Sprint(c.do("", words...))
}

func TestEveryKeyHasItsOwnBucket(t *testing.T) {
	testtier.Slow(t)
	long := strings.Repeat("x", bucket.MaxKey)
	keys := []string{
		"k", "1:k", "", "\x00", "\xff", "\xfe", "a b\r\n", long[20:], long, long + "a", long + "b", strings.Repeat(long, 100),
		"noria:redis:0:", "noria:redis:1:k", "noria:redis:0:noria:redis:1:k",
	}
	script := func(command, rest string) []string {
		return append(strings.Fields(command)[:3], strings.Fields(rest)...)
	}
	for name, tt := range map[string]struct {
		take, undo       []string
		admitted, denied string
	}{
		"CL.THROTTLE": {strings.Fields("CL.THROTTLE KEY 0 1 3600"), []string{"DEL", "other", "KEY"}, "[0 ", "[1 "},
		"check":       {[]string{"NORIA.CHECK", "KEY", "quota 1"}, []string{"NORIA.RESET", "KEY"}, "[allowed 1", "[allowed 0"},
		"check all":   {[]string{"NORIA.CHECKALL", "1", "KEY", "quota 1", "1"}, []string{"UNLINK", "KEY"}, "[[allowed 1", "[[allowed 0"},
		"redis_rate":  {script(allowN, "KEY 1 1 3600 1"), script(allowN, "KEY 1 1 3600 -1"), "[1 ", "[0 "},
		"at most":     {script(allowAtMost, "KEY 1 1 3600 5"), []string{"DEL", "KEY"}, "[1 ", "[0 "},
		"Spring":      {script(spring, "KEY time 1 3600 0 3600"), []string{"DEL", "KEY"}, "[1 ", "[0 "},
		"flexible":    {script(flexible, "KEY 1 86400 1 86400"), script(flexible, "KEY -2 86400 1 86400"), "[1 ", "[2 "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := serve(t, clustertest.Start(t, "a", "b").Node("a"), redis.Config{})()
				for _, database := range []string{"0", "1", "11", "2147483647"} {
					c.do("SELECT", database)
					for _, key := range keys {
						first, second := c.doWithKey(key, tt.take...), c.doWithKey(key, tt.take...)
						c.doWithKey(key, tt.undo...)
						third := c.doWithKey(key, tt.take...)
						if !strings.HasPrefix(first, tt.admitted) || !strings.HasPrefix(second, tt.denied) ||
							!strings.HasPrefix(third, tt.admitted) {
							t.Errorf("%.40q in database %s returned %s, %s, and after %s %s",
								key, database, first, second, tt.undo[0], third)
						}
					}
				}
			})
		})
	}
}

func TestSettleFindsAnyKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		for _, key := range []string{"k", "", "\xff", strings.Repeat("x", 700)} {
			c.do("SELECT 3")
			c.doWithKey(key, "NORIA.RESERVE", "KEY", "quota 10", "5", "id")
			for _, step := range [][2]string{{"0", "[known 0"}, {"3", "[known 1"}} {
				c.do("SELECT", step[0])
				if got := c.doWithKey(key, "NORIA.SETTLE", "KEY", "id", "2"); !strings.HasPrefix(got, step[1]) {
					t.Errorf("%.40q in database %s returned %s, want %s", key, step[0], got, step[1])
				}
			}
		}
	})
}

// Bucket names match the manual. SELECT takes effect mid-pipeline and lasts until RESET.
func TestBucketNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		c := serve(t, n, redis.Config{})()
		longest := strings.Repeat("é", bucket.MaxKey/2)
		take := func(key, cost string) string { return encode("NORIA.CHECK", key, "quota 100", "COST", cost) }
		go c.write(take("k", "1") + take(longest, "2") + "SELECT 5\r\n" + take("k", "4") + "MULTI\r\nSELECT 6\r\n" +
			take("k", "8") + "EXEC\r\nRESET\r\n" + take("k", "16"))
		for range 10 {
			c.read()
		}
		for name, used := range map[string]int64{"k": 17, longest: 2, "noria:redis:5:k": 4, "noria:redis:6:k": 8} {
			if d, err := n.Peek(t.Context(), name, bucket.Limit{Burst: 100}); err != nil || d.Remaining != 100-used {
				t.Errorf("%.40q has %d tokens (%v), want %d", name, d.Remaining, err, 100-used)
			}
		}
	})
}
