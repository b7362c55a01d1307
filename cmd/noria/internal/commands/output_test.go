package commands

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/e2e/bench"
	"github.com/noriahq/noria/transport/noriapb"
)

// The output of commands, as text and as JSON, equals the golden files.
func TestOutputs(t *testing.T) {
	for name, c := range map[string]struct {
		data any
		text func(*bytes.Buffer)
	}{
		"check-allowed": outputOf(checkAnswer(true)),
		"check-denied":  outputOf(checkAnswer(false)),
		"check-all":     outputOf(allAnswer()),
		"status":        {aStatus(), func(w *bytes.Buffer) { statusText(false, aStatus())(w) }},
		"ring":          {aRing(false), func(w *bytes.Buffer) { ringText(aRing(false), w) }},
		"ring-keys":     {aRing(true), func(w *bytes.Buffer) { ringText(aRing(true), w) }},
		"bench":         {aReport(), func(w *bytes.Buffer) { aReport().text(w) }},
		"version":       {aVersion(), func(w *bytes.Buffer) { aVersion().Text(w) }},
	} {
		var text, data bytes.Buffer
		c.text(&text)
		if err := (cli.Output{Format: "json"}).Print(&data, c.data, nil); err != nil {
			t.Fatal(err)
		}
		golden(t, "output/"+name+".txt", text.String())
		golden(t, "output/"+name+".json", data.String())
	}
}

// outputOf returns the output of check for a.
func outputOf(checks []*noriapb.CheckRequest, a *noriapb.CheckAllResponse) struct {
	data any
	text func(*bytes.Buffer)
} {
	return struct {
		data any
		text func(*bytes.Buffer)
	}{answerJSON(checks, a), func(w *bytes.Buffer) { answerText(false, checks, a)(w) }}
}

func checkAnswer(allowed bool) ([]*noriapb.CheckRequest, *noriapb.CheckAllResponse) {
	one := &noriapb.CheckResponse{Allowed: allowed, Node: "a", Source: noriapb.Source_SOURCE_HOLDER, ResetAfterNs: int64(90 * time.Second)}
	all := &noriapb.CheckAllResponse{Allowed: allowed, Checks: []*noriapb.CheckResponse{one}}
	if allowed {
		one.Remaining, one.DelayNs, all.DelayNs = 1_999, 1_500_000, 1_500_000
	} else {
		one.RetryAfterNs, all.RetryAfterNs, all.DeniedBy = int64(1234567*time.Microsecond), int64(1234567*time.Microsecond), "user:42"
	}
	return []*noriapb.CheckRequest{{Key: "user:42", Limit: "100/s burst 2000"}}, all
}

func allAnswer() ([]*noriapb.CheckRequest, *noriapb.CheckAllResponse) {
	return []*noriapb.CheckRequest{{Key: "user:42", Limit: "100/s"}, {Key: "global", Limit: "quota 10"}}, &noriapb.CheckAllResponse{
		DeniedBy: "global", RetryAfterNs: -1,
		Checks: []*noriapb.CheckResponse{
			{Allowed: true, Remaining: 99, Node: "a", Source: noriapb.Source_SOURCE_LEASE},
			{RetryAfterNs: -1, ResetAfterNs: -1, Node: "b", Source: noriapb.Source_SOURCE_DENIAL},
		},
	}
}

func aStatus() cluster.Status {
	return cluster.Status{
		Node: "a", Role: cluster.RoleHolder, Ready: true, Label: "noria", Epoch: "00ff", Ring: "v1", Partitions: 8_000, Keys: 1_234_567, Evicted: 1, Degraded: 2,
		Policy: "00000000000000f0", Policies: 2, Reservations: 12,
		Uptime: 26*time.Hour + 3*time.Minute, Members: []cluster.MemberStatus{
			{ID: "a", Role: cluster.RoleHolder, Peer: "10.0.0.1:7947", Gossip: "10.0.0.1:7946", Partitions: 8_000, Policy: "00000000000000f0", Self: true},
			{ID: "b", Role: cluster.RoleHolder, Peer: "10.0.0.2:7947", Gossip: "10.0.0.2:7946", Partitions: 8_384},
			{ID: "g", Role: cluster.RoleGateway, Peer: "10.0.0.3:7947", Gossip: "10.0.0.3:7946"},
		},
	}
}

func aRing(keys bool) adminapi.RingAnswer {
	a := adminapi.RingAnswer{Node: "a", Epoch: "00ff", Ring: "v1", Members: []adminapi.Share{{ID: "a", Partitions: 8_000}, {ID: "b", Partitions: 8_384}}}
	if keys {
		a.Keys = []adminapi.Place{{Key: "user:42", Partition: 77, Target: "a", Holder: "b", Heir: "b", Term: 3}, {Key: "x", Partition: 16_383, Target: "b", Holder: "b", Heir: "", Term: 1}}
	}
	return a
}

func aReport() report {
	return report{
		Targets: []string{"grpc://127.0.0.1:8081"}, Loop: "open", Concurrency: 1, Rate: 5_000, Batch: 2, Keys: 10, Dist: "zipf",
		Limit: "100/s", Cost: 1, Seconds: 10, Requests: 50_000, RequestsPerSec: 4_999.5, ChecksPerSec: 9_999, Allowed: 40_000,
		Denied: 9_995, Degraded: 7, Errors: 5, ErrorKinds: map[string]int64{"Unavailable": 4, "DeadlineExceeded": 1}, NotStarted: 1_000,
		Latency: bench.Latency{Mean: 210.5, Min: 90, P50: 180, P90: 320, P99: 1_250, P999: 12_500, Max: 1_500_000},
	}
}

func aVersion() cli.Version {
	return cli.Version{Version: "v1.2.3", Commit: "0123abcd", Modified: true, Date: "2026-01-02T03:04:05Z", Go: "go1.26.0", Platform: "linux/amd64", Protocol: 5, Oldest: 4}
}

// Output has colours only on a terminal, and only if the environment allows them.
func TestPaint(t *testing.T) {
	p := &cli.Process{Env: map[string]string{}}
	if p.Paint(new(bytes.Buffer)) {
		t.Error("a buffer gets colour")
	}
	f, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if p.Paint(f) {
		t.Errorf("%s gets colour", os.DevNull)
	}
	if got := cli.Paint(true).Red("x"); got != "\x1b[31mx\x1b[0m" {
		t.Errorf("red is %q", got)
	}
	if got := cli.Paint(false).Red("x"); got != "x" {
		t.Errorf("without colour red is %q", got)
	}
	for name, env := range map[string]string{"NO_COLOR": "1", "TERM": "dumb"} {
		tty := &cli.Process{Env: map[string]string{name: env}}
		if tty.Coloured() {
			t.Errorf("%s=%s is not obeyed", name, env)
		}
	}
}

func TestLasting(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "0s", 1234: "1.234µs", 1234567: "1.23ms", 1234567890: "1.23s", 90 * time.Second: "1m30s", time.Hour: "1h",
		25*time.Hour + time.Second: "25h0m1s", bucket.Never: "never",
	} {
		if got := cli.Lasting(d); got != want {
			t.Errorf("lasting(%d) is %q, want %q", d, got, want)
		}
	}
}

func TestCount(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567", -1234: "-1,234", -999: "-999"} {
		if got := cli.Count(n); got != want {
			t.Errorf("count(%d) is %q, want %q", n, got, want)
		}
	}
}

// The log in text format is not JSON, and the log level is applied.
func TestLogging(t *testing.T) {
	var b bytes.Buffer
	var l cli.Logging
	if err := addedLogging(&l, "--log-format", "text", "--log-level", "warn"); err != nil {
		t.Fatal(err)
	}
	log := l.Logger(&b)
	log.Info("quiet")
	log.Warn("loud")
	if got := b.String(); strings.Contains(got, "quiet") || !strings.Contains(got, "level=WARN msg=loud") {
		t.Errorf("log is %q", got)
	}
}

// addedLogging parses args into l.
func addedLogging(l *cli.Logging, args ...string) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	cli.AddLogging(cli.Section{Flags: flags, Name: "log"}, l, "info", "json")
	return flags.Parse(args)
}
