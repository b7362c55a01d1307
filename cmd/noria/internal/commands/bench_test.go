package commands

import (
	"encoding/json"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos/bench"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Every transport counts all requests and respects the limit. With 800 requests for 10 keys, the
// probability that a key gets fewer than 20 is 10^-12.
func TestBench(t *testing.T) {
	testtier.Long(t)
	_, ready := serveNode(t)
	for name, c := range map[string]struct {
		args    []string
		checks  int64
		allowed int64
	}{
		"grpc":   {[]string{ready.GRPC, "--requests", "800", "--keys", "10", "--limit", "quota 20"}, 800, 200},
		"stream": {[]string{ready.GRPC, "--requests", "800", "--keys", "10", "--limit", "quota 20", "--stream"}, 800, 200},
		"http":   {[]string{"http://" + ready.API, "--requests", "800", "--keys", "10", "--limit", "quota 20"}, 800, 200},
		"batch":  {[]string{ready.GRPC, "--requests", "50", "--keys", "10", "--batch", "10", "--limit", "quota 20"}, 50, 20},
		"open":   {[]string{ready.GRPC, "--requests", "100", "--rate", "1000", "--keys", "1", "--limit", "quota 20", "--stream"}, 100, 20},
		"both": {
			[]string{
				ready.GRPC, "http://" + ready.API, "--requests", "100", "--batch", "2", "--keys", "2", "--limit",
				"quota 20", "--dist", "hot",
			}, 100, 20,
		},
	} {
		t.Run(name, func(t *testing.T) {
			status, out, errs := runCLI(t, nil,
				append([]string{
					"bench", "--output", "json", "--prefix", name + ":", "--concurrency", "8", "--duration", "1m",
				}, c.args...)...)
			var r bench.Report
			if err := json.Unmarshal([]byte(out), &r); status != cli.StatusOK || err != nil {
				t.Fatalf("bench exits with %d, %q, %q", status, out, errs)
			}
			if r.Requests != c.checks || r.Errors != 0 || r.Allowed != c.allowed || r.Denied != c.checks-c.allowed || r.Degraded != 0 {
				t.Errorf("report is %s, want %d requests of which %d are allowed", out, c.checks, c.allowed)
			}
			if r.Latency.P50 <= 0 || r.Latency.Max < r.Latency.P99 || r.RequestsPerSec <= 0 {
				t.Errorf("report has the latencies %+v and %f requests a second", r.Latency, r.RequestsPerSec)
			}
		})
	}
}
