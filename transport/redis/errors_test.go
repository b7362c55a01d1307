package redis_test

import (
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/redis"
)

type instrumentedNode struct {
	limiter   metrics.Limiter
	decisions *metrics.Decisions
	log       strings.Builder
}

func instrument(n *cluster.Node) *instrumentedNode {
	w := &instrumentedNode{decisions: metrics.NewDecisions("a")}
	w.decisions.LogErrorsTo(slog.New(slog.NewTextHandler(&w.log, nil)))
	w.limiter = w.decisions.Limiter("redis", n, nil)
	return w
}

// sums returns the counts of a metric by the values of one label, without zeros.
func (w *instrumentedNode) sums(t *testing.T, metric, label string) map[string]int {
	t.Helper()
	all, err := metrics.New(func() *metrics.Moment { return &metrics.Moment{Decisions: w.decisions} }).Registry().Gather()
	if err != nil {
		t.Fatal(err)
	}
	sums := map[string]int{}
	for _, family := range all {
		for _, m := range family.GetMetric() {
			for _, l := range m.GetLabel() {
				if n := int(m.GetCounter().GetValue()); family.GetName() == metric && l.GetName() == label && n > 0 {
					sums[l.GetValue()] += n
				}
			}
		}
	}
	return sums
}

// Errors that leave a request unchecked are counted, and logged once without arguments. Handshake
// errors are not, and keep their Redis codes.
func TestErrorsAreCounted(t *testing.T) {
	const secret = "s3cret"
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		known, _ := tokens(t, "shop 0123456789abcdef\n")
		ready, partitioned, late, locked := nodes.Node("a"), nodes.Node("c"), unstarted(t), redis.Config{Tokens: known}
		nodes.Cut("c")
		time.Sleep(10 * time.Second)
		for _, tt := range []struct {
			node                    *cluster.Node
			config                  redis.Config
			line, reply, code, logs string
		}{
			{ready, redis.Config{}, "INCRBY s3cret 1", "-UNSUPPORTED unknown command 'INCRBY'", "Unimplemented", "sent INCRBY"},
			{ready, redis.Config{}, "s3cret", "-UNSUPPORTED unknown command", "Unimplemented", "sent an unknown command"},
			{
				ready,
				redis.Config{},
				"SET s3cret 1", "-UNSUPPORTED unknown command", "Unimplemented",
				"blockDuration option and its get, set and block",
			},
			{
				ready,
				redis.Config{},
				"get s3cret", "-UNSUPPORTED unknown command", "Unimplemented",
				"blockDuration option and its get, set and block",
			},
			{ready, redis.Config{}, "FUNCTION LOAD s3cret", "-UNSUPPORTED unknown command", "Unimplemented", "sent FUNCTION"},
			{ready, redis.Config{}, "FCALL f 1 s3cret", "-UNSUPPORTED unknown command", "Unimplemented", "docs/reference/redis.md"},
			{ready, redis.Config{}, "EVAL s3cret 0", "-UNSUPPORTED Noria does not run scripts", "Unimplemented", "kind=unknown-script"},
			{
				ready,
				redis.Config{},
				"SCRIPT LOAD s3cret", "-UNSUPPORTED Noria does not run scripts",
				"Unimplemented", "kind=unknown-script",
			},
			{ready, redis.Config{}, spring + "1", "-ERR the Spring Cloud Gateway script", "InvalidArgument", "Spring Cloud Gateway"},
			{ready, redis.Config{}, flexible + "s3cret 60", "-ERR ", "InvalidArgument", "rate-limiter-flexible"},
			{ready, redis.Config{}, flexible + "1 0", "-ERR the duration", "InvalidArgument", "rate-limiter-flexible"},
			{ready, redis.Config{}, "CL.THROTTLE s3cret", "-ERR wrong number", "InvalidArgument", "CL.THROTTLE key max_burst"},
			{ready, redis.Config{}, "NORIA.CHECK 10/s s3cret", "-ERR bad limit", "InvalidArgument", "NORIA.CHECK key limit"},
			{ready, redis.Config{}, "NORIA.CHECKALL 1 k s3cret 1", "-ERR check 1", "InvalidArgument", "NORIA.CHECKALL"},
			{ready, redis.Config{}, "NORIA.SETTLE k id -1", "-ERR bad cost", "InvalidArgument", "NORIA.SETTLE"},
			{ready, redis.Config{}, "NORIA.CHECKALL 2 k 1/s 1 k 2/s 1", "-ERR conflicting", "InvalidArgument", "kind=conflict"},
			{ready, redis.Config{}, "SELECT s3cret", "-ERR DB index", "InvalidArgument", "SELECT"},
			{ready, redis.Config{}, `CL.THROTTLE "s3cret`, "-ERR Protocol error", "InvalidArgument", "kind=bad-protocol"},
			{ready, redis.Config{}, "GET /s3cret HTTP/1.1", "EOF", "InvalidArgument", "kind=http"},
			{ready, locked, "CL.THROTTLE s3cret 1 1 1", "-NOAUTH ", "Unauthenticated", "sent CL.THROTTLE"},
			{ready, locked, "INCR s3cret", "-NOAUTH ", "Unauthenticated", "sent INCR"},
			{ready, locked, "HELLO 3 AUTH default s3cret", "-WRONGPASS ", "Unauthenticated", "sent HELLO"},
			{late, redis.Config{}, "CL.THROTTLE s3cret 1 1 1", "-LOADING ", "Unavailable", "kind=not-ready"},
			{late, redis.Config{}, flexible + "1 60 5 60", "-LOADING ", "Unavailable", "kind=not-ready"},
			{late, redis.Config{}, "NORIA.CANCEL s3cret id", "-LOADING ", "Unavailable", "kind=not-ready"},
			{late, redis.Config{}, "DEL s3cret", "-LOADING ", "Unavailable", "kind=not-ready"},
			{partitioned, redis.Config{}, flexible + "1 86400 5 86400", "-TRYAGAIN ", "Unavailable", "no quorum"},

			{ready, redis.Config{}, "EVALSHA 0000000000000000000000000000000000000000 0", "-NOSCRIPT ", "", ""},
			{ready, redis.Config{}, "CONFIG GET databases", "-ERR unknown command 'CONFIG'", "", ""},
			{ready, redis.Config{}, "SCAN 0", "-ERR unknown command", "", ""},
			{ready, redis.Config{}, "LASTSAVE", "-ERR unknown command", "", ""},
			{ready, redis.Config{}, "PUBSUB CHANNELS", "-ERR unknown command", "", ""},
			{ready, redis.Config{}, "FUNCTION list", "-ERR unknown command", "", ""},
			{ready, redis.Config{}, "WAIT 0 0", "-ERR unknown command", "", ""},
			{ready, redis.Config{}, "cluster slots", "-ERR unknown command 'cluster'", "", ""},
			{ready, redis.Config{}, "CLIENT MAINT_NOTIFICATIONS ON", "-ERR unknown subcommand", "", ""},
			{ready, redis.Config{}, "HELLO 4", "-NOPROTO ", "", ""},
			{ready, locked, "PING", "-NOAUTH ", "", ""},
			{ready, locked, "HELLO 3", "-NOAUTH ", "", ""},
			{late, redis.Config{}, "PING", "-LOADING ", "", ""},
		} {
			w := instrument(tt.node)
			connect := serve(t, w.limiter, tt.config)
			for range 2 {
				c := connect()
				c.write(tt.line + "\r\n")
				if got := fmt.Sprint(c.read()); !strings.HasPrefix(got, tt.reply) {
					t.Errorf("%s returned %s, want %s", tt.line, got, tt.reply)
				}
			}
			synctest.Wait()
			counts, lines := map[string]int{}, 0
			if tt.code != "" {
				counts[tt.code], lines = 2, 1
			}
			if diff := cmp.Diff(counts, w.sums(t, "noria_check_errors_total", "code")); diff != "" {
				t.Errorf("%s, twice: errors (-want +got):\n%s", tt.line, diff)
			}
			if log := w.log.String(); strings.Count(log, "\n") != lines || !strings.Contains(log, tt.logs) ||
				strings.Contains(strings.ToLower(log), secret) {
				t.Errorf("%s, twice, logs %q; want %d lines with %q and without %s", tt.line, log, lines, tt.logs, secret)
			}
		}
	})
}

func TestErrorsOfAPipelineAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := instrument(unstarted(t))
		c := serve(t, w.limiter, redis.Config{})()
		go c.write("CL.THROTTLE a 1 1 1\r\nCL.THROTTLE b 1 x 1\r\nCL.THROTTLE c 1 1 1\r\nMULTI\r\nINCR a\r\nEXEC\r\n")
		for range 6 {
			c.read()
		}
		want := map[string]int{"Unavailable": 2, "InvalidArgument": 1, "Unimplemented": 1}
		if diff := cmp.Diff(want, w.sums(t, "noria_check_errors_total", "code")); diff != "" {
			t.Errorf("errors (-want +got):\n%s", diff)
		}
	})
}

// Other unknown commands share one log line.
func TestEachDataCommandIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := instrument(unstarted(t))
		c := serve(t, w.limiter, redis.Config{})()
		for _, line := range []string{"FOO", "BAR", "SET k 1", "set k 2", "GET k", "INCRBY k 1", "GET k"} {
			c.do(line)
		}
		synctest.Wait()
		want := []string{"kind=unknown-command", "kind=unknown-command-set", "kind=unknown-command-get", "kind=unknown-command-incrby"}
		if diff := cmp.Diff(want, regexp.MustCompile(`kind=\S+`).FindAllString(w.log.String(), -1)); diff != "" {
			t.Errorf("the log (-want +got):\n%s", diff)
		}
	})
}

func TestTwoLimitsOnAKeyAreLogged(t *testing.T) {
	const conflict, custom = "two limits share one key", "a customDuration"
	synctest.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, "a").Node("a")
		for _, tt := range []struct{ one, other, logs string }{
			{flexible + "1 3600 3 3600", flexible + "1 1 100 1", conflict},
			{flexible + "1 3600", flexible + "1 1", conflict},
			{"CL.THROTTLE k 2 3 3600", "CL.THROTTLE k 99 100 1", conflict},
			{"NORIA.CHECK k 3/h", "NORIA.CHECKALL 1 k 100/s 1", conflict},
			{flexible + "5 3600 2 1", "PING", custom},
			{flexible + "1 60 2 60", flexible + "5 60 2 60", ""},
			{flexible + "1 1 2 1.5", "PING", ""},
			{"NORIA.CHECK k 3/h", "NORIA.CHECK other 100/s", ""},
			{"NORIA.CHECK k 3/h", "NORIA.PEEK k 100/s", ""},
			{"NORIA.CHECK k 3/h", "NORIA.CHECK k deny", ""},
		} {
			var log strings.Builder
			c := serve(t, node, redis.Config{Log: slog.New(slog.NewTextHandler(&log, nil))})()
			for range 10 {
				c.do(tt.one)
				c.do(tt.other)
			}
			synctest.Wait()
			got, lines := log.String(), min(len(tt.logs), 1)
			if strings.Count(got, "\n") != lines || strings.Count(got, "keyPrefix") != lines || !strings.Contains(got, tt.logs) {
				t.Errorf("%s and %s log %q, want %d lines with %q and keyPrefix", tt.one, tt.other, got, lines, tt.logs)
			}
		}
	})
}
