package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/redis"
)

// The commands that run the scripts, without their arguments. Each library has a key of its own.
const (
	allowN      = "EVALSHA f52a5b566060d79fd321d695df55bc918339c4aa 1 rate:ann "
	allowAtMost = "evalsha 054143318F521948424AA25DF61D7F7BA835A9D7 1 rate:ann "
	spring      = "EVALSHA 0ad5736ed1c04aae6ec194376c784b89b8c08a7a 2 request_rate_limiter.{ann}.tokens request_rate_limiter.{ann}.timestamp "
	flexible    = "EVALSHA a1de965f42e177aa339706bd580f049065eca79a 1 rlflx:ann "
)

func TestScriptsMatchRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) // windows begin with the minute
		for i, step := range []struct {
			after time.Duration
			line  string
			want  any
		}{
			{0, allowN + "10 5 1 4", []any{int64(4), int64(6), "-1", "0.8"}},
			{0, allowN + "10 5 1 7", []any{int64(0), int64(0), "0.2", "0.8"}},
			{0, allowN + "10 5 1 11", []any{int64(0), int64(0), "1", "0.8"}},
			{200 * time.Millisecond, allowN + "10 5 1 7", []any{int64(7), int64(0), "-1", "2"}},
			{400 * time.Millisecond, allowAtMost + "10 5 1 7", []any{int64(2), int64(0), "-1", "2"}},
			{50 * time.Millisecond, allowAtMost + "10 5 1 7", []any{int64(0), int64(0), "0.15", "1.95"}},
			{0, "DEL rate:ann", int64(1)},
			{0, allowAtMost + "10 5 0.5 20", []any{int64(10), int64(0), "-1", "1"}},

			{0, strings.TrimSuffix(spring, " ") + " 1 3", "-ERR the Spring Cloud Gateway script requires 2 keys and 4 arguments"},

			{0, flexible + "2 60 5 60", []any{int64(2), int64(59_350)}},
			{0, flexible + "3 60 5 60", []any{int64(5), int64(59_350)}},
			{0, flexible + "1 60 5 60", []any{int64(6), int64(59_350)}},
			{0, flexible + "-1 60 5 60", []any{int64(5), int64(59_350)}}, // reward()
			{time.Minute, flexible + "1 60 5 60", []any{int64(1), int64(59_350)}},

			{0, "EVALSHA 0000000000000000000000000000000000000000 1 a b", "-NOSCRIPT No matching script. Please use EVAL."},
			{0, "SCRIPT EXISTS 0ad5736ed1c04aae6ec194376c784b89b8c08a7a x", numbers(1, 0)},
			{0, "SCRIPT FLUSH", "OK"},
		} {
			time.Sleep(step.after)
			if diff := cmp.Diff(step.want, c.do(step.line)); diff != "" {
				t.Errorf("step %d, %s (-want +got):\n%s", i, step.line, diff)
			}
		}
		// Spring sends an empty string for the time.
		words := append(strings.Fields(spring), "2", "3", "", "1")
		for i, want := range [][]any{numbers(1, 2), numbers(1, 1), numbers(1, 0), numbers(0, 0)} {
			if diff := cmp.Diff(want, c.do("", words...)); diff != "" {
				t.Errorf("Spring's request %d (-want +got):\n%s", i, diff)
			}
		}
		for _, command := range []string{"EVAL", "SCRIPT LOAD"} {
			if got, is := c.do(command, append([]string{"return 1"}, strings.Fields("0 a")[:2*(5-len(command)/2)/3]...)...).(string); !is ||
				!strings.HasPrefix(got, "-UNSUPPORTED Noria does not run scripts.") {
				t.Errorf("%s returned %v", command, got)
			}
		}
	})
}

// Unusual limits and costs get the decisions of the real scripts. Each case begins with full buckets.
func TestUnusualRates(t *testing.T) {
	const most = "9223372036854775807"
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a")
		for name, steps := range map[string][][2]string{
			"redis_rate peeks": {{allowN + "10 10 1 0", "[0 10 -1 0]"}, {allowAtMost + "10 10 1 0", "[0 10 -1 0]"}},
			"redis_rate peeks at an empty bucket": {
				{allowN + "10 10 1 10", "[10 0 -1 1]"},
				{allowN + "10 10 1 0", "[0 0 -1 1]"},
				{allowAtMost + "10 10 1 0", "[0 0 0.1 1]"},
				{allowAtMost + "10 10 1 -1", "[0 0 0.1 1]"},
			},
			"redis_rate above the burst": {
				{allowN + "10 10 1 1000", "[0 0 99 0]"},
				{allowN + "10 10 1 5", "[5 5 -1 0.5]"},
				{allowN + "10 10 1 1000", "[0 0 99.5 0.5]"},
				{allowN + "10 10 1 " + most, "[0 0 3153600000 0.5]"},
			},
			"redis_rate refunds": {
				{allowN + "10 10 1 -1", "[-1 11 -1 -0.1]"},
				{allowN + "10 10 1 8", "[8 2 -1 0.8]"},
				{allowN + "10 10 1 -3", "[-3 5 -1 0.5]"},
				{allowAtMost + "10 10 1 -1", "[-1 6 -1 0.4]"},
				{allowN + "10 10 1 0", "[0 6 -1 0.4]"},
			},
			"redis_rate, burst 0": {
				{allowN + "0 10 1 1", "[0 0 0.1 0]"},
				{allowN + "0 10 1 0", "[0 0 -1 0]"},
				{allowN + "0 10 1 -1", "[-1 1 -1 -0.1]"},
				{allowAtMost + "0 10 1 5", "[0 0 0.1 0]"},
			},
			"redis_rate, rate 0": {
				{allowN + "0 0 60 1", "[0 0 60 0]"}, {allowN + "1 0 60 1", "[1 0 -1 0]"}, {allowN + "1 0 60 1", "[0 0 60 0]"},
			},
			"redis_rate, no limit": {{allowN + "0 0 0 1", "[1 999999999 -1 1e-09]"}},
			"redis_rate, 5 GB a day": {
				{allowN + "5000000000 5000000000 86400 900000000", "[900000000 4100000000 -1 15552]"},
				{allowAtMost + "5000000000 5000000000 86400 6000000000", "[4100000000 0 -1 86400]"},
			},
			"Spring, burst 0": {
				{spring + "1 0 0 1", "[0 0]"},
				{spring + "0 0 0 1", "[0 0]"},
				{spring + "1 -1 0 1", "[0 0]"},
				{spring + "1 0 0 0", "[1 0]"},
				{spring + "1 0 0 " + most, "[0 0]"},
			},
			"Spring, mixed costs": {
				{spring + "1 3000000000 0 2000000000", "[1 1000000000]"},
				{spring + "1 3000000000 0 1", "[1 999999999]"},
				{spring + "1 3000000000 0 1000000000", "[0 999999999]"},
			},
			"Spring, the largest numbers": {
				{spring + most + " " + most + " 0 1", "[1 99999999999999999]"},
				{spring + most + " " + most + " 0 " + most, "[0 99999999999999999]"},
			},
			"CL.THROTTLE, limit 0": {
				{"CL.THROTTLE k -1 1 1", "[1 0 0 -1 0]"},
				{"CL.THROTTLE k -1 1 1 0", "[0 0 0 -1 0]"},
				{"CL.THROTTLE k 0 0 1", "[0 1 0 -1 -1]"},
				{"CL.THROTTLE k 0 0 1", "[1 1 0 -1 -1]"},
			},
			"CL.THROTTLE, 5 GB a day": {
				{"CL.THROTTLE k 4999999999 5000000000 86400 4500000000", "[0 5000000000 500000000 -1 77760]"},
				{"CL.THROTTLE k 4999999999 5000000000 86400 1000000000", "[1 5000000000 500000000 8640 77760]"},
			},
			"CL.THROTTLE, a burst that is capped": {
				{"CL.THROTTLE k " + most + " 1 32 0", "[0 100000000000000000 100000000000000000 -1 0]"},
			},
			"CL.THROTTLE, a period that is capped": {{"CL.THROTTLE k 0 1 " + most, "[0 1 0 -1 3153600000]"}},
		} {
			c := serve(t, nodes.Node("a"), redis.Config{})()
			c.do("DEL k rate:ann request_rate_limiter.{ann}.tokens")
			for _, step := range steps {
				if got := fmt.Sprint(c.do(step[0])); got != step[1] {
					t.Errorf("%s: %s returned %s, want %s", name, step[0], got, step[1])
				}
			}
		}
	})
}

// Spring's formula for 20,000 requests a day admits exactly that many.
func TestSpringRequestsPerDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		const sent = 20_100
		go c.write(strings.Repeat(encode(append(strings.Fields(spring), "20000", "1728000000", "", "86400")...), sent))
		admitted := int64(0)
		for range sent {
			admitted += c.read().([]any)[0].(int64)
		}
		if admitted != 20_000 {
			t.Errorf("%d requests were admitted, want 20000", admitted)
		}
	})
}
