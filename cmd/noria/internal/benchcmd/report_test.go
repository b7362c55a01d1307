package benchcmd

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/internal/chaos/bench"
)

func TestOutput(t *testing.T) { clitest.GoldenOutput(t, "bench", sampleReport(), sampleReport().text) }

func sampleReport() report {
	return report{
		Targets: []string{"grpc://127.0.0.1:8081"}, Loop: "open", Concurrency: 1, Rate: 5_000, Batch: 2, Keys: 10, Dist: "zipf",
		Limit: "100/s", Cost: 1, Seconds: 10, Requests: 50_000, RequestsPerSec: 4_999.5, ChecksPerSec: 9_999, Allowed: 40_000,
		Denied: 9_995, Degraded: 7, Errors: 5, ErrorKinds: map[string]int64{"Unavailable": 4, "DeadlineExceeded": 1}, NotStarted: 1_000,
		Latency: bench.Latency{Mean: 210.5, Min: 90, P50: 180, P90: 320, P99: 1_250, P999: 12_500, Max: 1_500_000},
	}
}

// The progress line replaces the one before, and has the rate since then.
func TestProgress(t *testing.T) {
	var out strings.Builder
	show := benchProgress(&out)
	for i := range int64(3) {
		show(bench.Report{Seconds: float64(i + 1), Allowed: 1000 * (i + 1), Errors: i + 1, Latency: bench.Latency{P50: 2000, P99: 2000}})
	}
	lines := strings.Split(out.String(), "\r\x1b[K")
	if want := "   3s  1,000/s  p50 2ms  p99 2ms  denied 0  errors 3"; len(lines) != 4 || lines[3] != want {
		t.Errorf("progress is %q, want three lines, the last of them %q", lines, want)
	}
}
