package redis_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/transport/redis"
)

// fields converts a reply of pairs to a map.
func fields(reply any) map[string]any {
	all := map[string]any{}
	list, _ := reply.([]any)
	for i := 0; i+1 < len(list); i += 2 {
		all[fmt.Sprint(list[i])] = list[i+1]
	}
	return all
}

// Native commands match the HTTP API.
func TestCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		for i, step := range []struct {
			words []string
			want  map[string]any
		}{
			{
				[]string{
					"NORIA.CHECK", "ann", "10/s burst 20", "COST", "5", "ID", "one",
				}, map[string]any{
					"allowed": int64(1), "remaining": int64(15), "retry_after_ms": int64(0),
					"reset_after_ms": int64(500), "delay_ms": int64(0), "node": "a", "source": "holder",
				},
			},
			{[]string{"noria.check", "ann", "10/s burst 20", "cost", "5", "id", "one"}, map[string]any{"remaining": int64(15)}},
			{
				[]string{"NORIA.CHECK", "ann", "10/s burst 20", "COST", "16"},
				map[string]any{"allowed": int64(0), "retry_after_ms": int64(100)},
			},
			{[]string{"NORIA.PEEK", "ann", "10/s burst 20"}, map[string]any{"allowed": int64(1), "remaining": int64(15)}},
			{
				[]string{"NORIA.RESERVE", "ann", "10/s burst 20", "10", "call", "TTL", "60000"},
				map[string]any{"allowed": int64(1), "remaining": int64(5)},
			},
			{[]string{"NORIA.SETTLE", "ann", "call", "2"}, map[string]any{"known": int64(1), "reserved": int64(10), "charged": int64(2)}},
			{[]string{"NORIA.PEEK", "ann", "10/s burst 20"}, map[string]any{"remaining": int64(13)}},
			{[]string{"NORIA.RESERVE", "ann", "10/s burst 20", "13", "next"}, map[string]any{"remaining": int64(0)}},
			{[]string{"NORIA.CANCEL", "ann", "next"}, map[string]any{"known": int64(1), "charged": int64(0)}},
			{[]string{"NORIA.ACQUIRE", "job", "concurrency 1", "w1"}, map[string]any{"allowed": int64(1)}},
			{[]string{"NORIA.ACQUIRE", "job", "concurrency 1", "w2", "TTL", "1000"}, map[string]any{"allowed": int64(0)}},
			{[]string{"NORIA.RELEASE", "job", "w1"}, map[string]any{"known": int64(1)}},
			{[]string{"NORIA.ACQUIRE", "job", "concurrency 1", "w2"}, map[string]any{"allowed": int64(1)}},
		} {
			got := fields(c.do("", step.words...))
			for name, want := range step.want {
				if got[name] != want {
					t.Errorf("step %d, %s: %s is %v, want %v in %v", i, strings.Join(step.words, " "), name, got[name], want, got)
				}
			}
		}
		if got := c.do("NORIA.RESET ann"); got != "OK" {
			t.Errorf("NORIA.RESET returned %v", got)
		}
		if got := fields(c.do("NORIA.PEEK ann", "10/s burst 20")); got["remaining"] != int64(20) {
			t.Errorf("after a reset remain %v", got["remaining"])
		}
		for _, wrong := range [][2]string{
			{"NORIA.CHECK ann 10/x", "-ERR bad limit"},
			{"NORIA.CHECK ann 10/s COST", "-ERR \"COST\" requires a value"},
			{"NORIA.CHECK ann 10/s COST -1", "-ERR bad cost"},
			{"NORIA.CHECK ann 10/s ONLOST never", "-ERR ONLOST is \"never\"; expected allow, deny or share"},
			{"NORIA.CHECK ann 10/s PRICE 3", "-ERR unknown option \"PRICE\""},
			{"NORIA.ACQUIRE ann 10/s id", "-ERR bad reservation"},
		} {
			if got, is := c.do(wrong[0]).(string); !is || !strings.HasPrefix(got, wrong[1]) {
				t.Errorf("%s returned %v, want %s", wrong[0], got, wrong[1])
			}
		}
	})
}

func TestConcurrencyLimitAllowsOnlyPeeks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		for _, words := range [][]string{
			{"NORIA.CHECK", "job", "concurrency 3"},
			{"NORIA.CHECKALL", "2", "ann", "10/s", "1", "job", "concurrency 3", "1"},
		} {
			if got, _ := c.do("", words...).(string); !strings.HasPrefix(got, "-ERR ") || !strings.Contains(got, "NORIA.ACQUIRE") {
				t.Errorf("%q returned %q, want an error that names NORIA.ACQUIRE", words, got)
			}
		}
		if got := fields(c.do("", "NORIA.CHECK", "job", "concurrency 3", "COST", "0")); got["remaining"] != int64(3) {
			t.Errorf("a check at no cost returned %v, want 3 remaining", got)
		}
	})
}

func TestCheckAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a", "b").Node("a"), redis.Config{})()
		for round, want := range [][]any{numbers(1, 1), numbers(1, 1), numbers(1, 0)} {
			var allowed []any
			list, _ := c.do("", "NORIA.CHECKALL", "2", "ann", "quota 3", "1", "all", "quota 2", "1").([]any)
			for _, one := range list {
				allowed = append(allowed, fields(one)["allowed"])
			}
			if diff := cmp.Diff(want, allowed); diff != "" {
				t.Errorf("round %d: allowed (-want +got):\n%s", round, diff)
			}
		}
		if got := fields(c.do("", "NORIA.PEEK", "ann", "quota 3"))["remaining"]; got != int64(1) {
			t.Errorf("%v remain, want 1: a check that another one denied was charged", got)
		}
	})
}

// A repeated key is charged twice even under an ID, but a retry is not.
func TestCheckAllRepeatedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a", "b").Node("a"), redis.Config{})()
		for _, step := range []struct {
			id            string
			allowed, left int64
		}{{"one", 1, 4}, {"one", 1, 4}, {"two", 0, 4}} {
			list, _ := c.do("", "NORIA.CHECKALL", "2", "ann", "quota 10", "1", "ann", "quota 10", "5", "ID", step.id).([]any)
			left := fields(c.do("", "NORIA.PEEK", "ann", "quota 10"))["remaining"]
			if len(list) != 2 || fields(list[1])["allowed"] != step.allowed || left != step.left {
				t.Errorf("ID %s returned %v, and %v remain; want %+v", step.id, list, left, step)
			}
		}
	})
}

// The denial is permanent, and the other checks are not charged.
func TestCheckAllAboveBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a", "b").Node("a"), redis.Config{})()
		list, _ := c.do("", "NORIA.CHECKALL", "2", "ann", "quota 3", "1", "all", "10/s burst 20", "21").([]any)
		if len(list) != 2 {
			t.Fatalf("NORIA.CHECKALL returned %v, want two decisions", list)
		}
		alone := fields(c.do("", "NORIA.CHECK", "all", "10/s burst 20", "COST", "21"))
		if diff := cmp.Diff(alone, fields(list[1])); diff != "" || alone["allowed"] != int64(0) {
			t.Errorf("a cost above the burst in NORIA.CHECK (-) and in NORIA.CHECKALL (+), want denials:\n%s", diff)
		}
		if got := fields(list[0]); got["allowed"] != int64(1) || got["remaining"] != int64(3) {
			t.Errorf("the other check returned %v, want allowed with 3 remaining", got)
		}
		if got := fields(c.do("", "NORIA.PEEK", "ann", "quota 3"))["remaining"]; got != int64(3) {
			t.Errorf("%v remain, want 3: a check that another one denied was charged", got)
		}
	})
}

func TestCheckAllOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &recorder{Limiter: clustertest.Start(t, "a").Node("a")}
		c := serve(t, l, redis.Config{})()
		c.do("", "NORIA.CHECKALL", "2", "ann", "quota 3", "1", "all", "quota 2",
			"1", "ID", "one", "durability", "sync", "ONLOST", "deny", "COLDSTART", "empty")
		want := bucket.Request{Cost: 1, ID: "one", Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty}
		first, second := want, want
		first.Key, first.Limit = "ann", bucket.Limit{Burst: 3}
		second.Key, second.Limit = "all", bucket.Limit{Burst: 2}
		if diff := cmp.Diff([]bucket.Request{first, second}, l.requests); diff != "" {
			t.Errorf("requests of NORIA.CHECKALL (-want +got):\n%s", diff)
		}
		for _, wrong := range [][2]string{
			{"NORIA.CHECKALL 1 ann 10/s 1 DURABILITY", "-ERR bad request: got 4 arguments for 1"},
			{"NORIA.CHECKALL 2 ann 10/s 1 ID one", "-ERR bad request: got 5 arguments for 2"},
			{"NORIA.CHECKALL 1 ann 10/s 1 DURABILITY ever", "-ERR DURABILITY is \"ever\"; expected async, none or sync"},
			{"NORIA.CHECKALL 1 ann 10/s 1 COST 3", "-ERR unknown option \"COST\""},
		} {
			if got, _ := c.do(wrong[0]).(string); !strings.HasPrefix(got, wrong[1]) {
				t.Errorf("%s returned %v, want %s", wrong[0], got, wrong[1])
			}
		}
	})
}

// A recorder records the requests of CheckAll.
type recorder struct {
	capability.Limiter
	requests []bucket.Request
}

func (r *recorder) CheckAll(ctx context.Context, reqs []bucket.Request) (bucket.Decisions, error) {
	r.requests = slices.Clone(reqs)
	return r.Limiter.CheckAll(ctx, reqs)
}

// Replies and per-key decisions stay in order despite concurrent forwarding.
func TestPipelineOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a", "b", "c").Node("a"), redis.Config{})()
		const keys, times = 20, 10
		var text strings.Builder
		for range times {
			for k := range keys {
				text.WriteString(encode("CL.THROTTLE", fmt.Sprint("key", k), fmt.Sprint(times+k-1), "1", "1000"))
			}
			text.WriteString(encode("ECHO", "round"))
		}
		go c.write(text.String())
		for i := range times {
			for k := range keys {
				got, _ := c.read().([]any)
				if want := int64(times + k - i - 1); len(got) != 5 || got[2] != want {
					t.Fatalf("round %d, key %d: %v, want %d remaining", i, k, got, want)
				}
			}
			if got := c.read(); got != "round" {
				t.Fatalf("round %d ends with %v", i, got)
			}
		}
	})
}

func TestLimitIsExactAcrossNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := clustertest.Start(t, "a", "b", "c")
		var (
			wg      sync.WaitGroup
			allowed [9]int
		)
		for i := range allowed {
			c := serve(t, cluster.Node(cluster.Names()[i%3]), redis.Config{})()
			wg.Go(func() {
				for range 100 {
					if fields(c.do("NORIA.CHECK ann", "quota 250"))["allowed"] == int64(1) {
						allowed[i]++
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		wg.Wait()
		sum := 0
		for _, n := range allowed {
			sum += n
		}
		if sum != 250 {
			t.Errorf("%d were allowed, want 250", sum)
		}
	})
}
