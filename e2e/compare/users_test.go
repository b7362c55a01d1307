package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// A limiter's own cost excludes the load generator's, and includes the pod's share of the servers'.
func TestOwnCost(t *testing.T) {
	r := usersRow{pods: 4, rate: 1000, fixed: results{
		scripted:  {Tally: loadgen.Tally{Requests: 2000}, cpu: 600 * time.Millisecond},
		unlimited: {Tally: loadgen.Tally{Requests: 1000}, cpu: 100 * time.Millisecond},
	}}
	if got := r.ownCost(scripted); got != "50" {
		t.Errorf("%s millicores, want 50", got)
	}
}

// No limit is leased, which would spare Noria the network hop.
func TestNoLimitIsLeased(t *testing.T) {
	for _, r := range userRules() {
		if l := r.limit.bucket(); l.Validate() != nil || l.Lendable() {
			t.Errorf("limit %v: Lendable = %v, %v", l, l.Lendable(), l.Validate())
		}
	}
}

// A request's latency counts from the time at which it was due, also if all callers were busy then.
func TestLatencyCountsFromDueTime(t *testing.T) {
	j := job{Callers: 1, TotalCallers: 2, Rate: 20_000}
	cs := newCallers(j, func() checkFunc {
		return func(context.Context, string) (bool, error) {
			<-time.After(time.Millisecond)
			return true, nil
		}
	}, []string{key(1)})
	if err := cs.runOpenLoop(t.Context(), j, 20*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	l := cs.drain()
	if l.Requests < 170 || l.Requests > 230 { // the times come from a fixed seed
		t.Errorf("%d requests, want some 200: the share of one of two callers", l.Requests)
	}
	// The 85th request was due within 20 ms, and cannot have completed before 85 ms.
	if p50 := time.Duration(l.Latency.ValueAtQuantile(50)); p50 < 60*time.Millisecond {
		t.Errorf("p50 is %v, want the wait for the earlier requests in it", p50)
	}
}

// The script charges all limits of a request or none.
func TestScriptChargesAllOrNone(t *testing.T) {
	if err := requirePrograms("redis-server"); err != nil {
		t.Skip(err)
	}
	run := comparison{dir: t.TempDir()}
	defer run.close()
	text, err := newCertificate()
	must(t, err)
	cert, err := run.writeFile("cert.pem", text)
	must(t, err)
	addr, _, err := run.startRedis(t.Context(), cert)
	must(t, err)
	client, err := dialRedis(addr, cert)
	must(t, err)
	defer client.Close()
	rules := []rule{{limit{every: time.Hour, burst: 2}, strings.ToLower}, {limit{every: time.Hour, burst: 1}, strings.ToUpper}}
	both, first := redisCheck(client, rules), redisCheck(client, rules[:1])
	for i, c := range []struct {
		send checkFunc
		want bool
	}{{both, true}, {both, false}, {first, true}, {first, false}} {
		if got, err := c.send(t.Context(), "key"); err != nil || got != c.want {
			t.Errorf("request %d is allowed: %v, %v; want %v", i, got, err, c.want)
		}
	}
}
