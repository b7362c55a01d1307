package planted_test

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/e2e/internal/planted"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The gate's combinations of the gateway's matrix find the reversal of each fix.
func TestMatrixFindsPlantedBugs(t *testing.T) {
	testtier.Long(t)
	const (
		dir                   = "internal/gateway/"
		resolver, roundTrip   = dir + "resolver/resolver.go", dir + "roundtrip.go"
		twice, unserved, hang = "ran 2 times", "was not served", "hangs"
	)
	var bugs []planted.Bug
	values := map[string]string{} // of the combinations that find a bug
	for _, b := range [][6]string{
		{"servfail-drops-addresses", "servfail", resolver, "err == nil || isNotFound(err)", "BUG || OLD", "while the name server fails"},
		{"nxdomain-keeps-addresses", "nxdomain", resolver, "e.addresses = found", "if err == nil || !BUG { OLD }", "the fault to take effect"},
		{"bad-trailer-pauses", "malformed,scheduled", dir + "proxy.go", "!httpguts.ValidHeaderFieldName(name)", "!BUG && OLD", "gave up waiting"},
		{"bad-trailer-pauses", "malformed,scheduled", roundTrip, "t.isDialing.Load():", "BUG && t.timer == nil || OLD", hang},
		{"goaway-fails", "goaway", dir + "upload.go", "x.backend.route.Retries > 0", "!BUG && OLD", unserved},
		{"tool-runs-twice", "503,mcp", dir + "upstream/retry.go", "|| o.IsUpkeep", `|| BUG && r.URL.Path == "/mcp" OLD`, twice},
		{"429-runs-twice", "429,http", "internal/admit/feedback/outcome.go", "|| r.AfterThrottle", "|| BUG OLD", twice},
		{"upload-never-times-out", "hang-before-reading,upload", roundTrip, "|| t.awaitsClient", "OLD || BUG && t.sent > largeBody", hang},
		{"reset-runs-twice", "protocol-error", roundTrip, "!t.hasWrittenHeaders.Load(),", `OLD BUG && strings.Contains(text, "PROTOCOL_ERROR"),`, twice},
		{"empty-key-runs-twice", "reset", roundTrip, `values[0] == ""`, "!BUG && OLD", twice},
		{"quiet-stream-misses-reset", "grpc", dir + "body/replay.go", "if b.length < 0 {", "if !BUG && b.length < 0 {", hang},
		{"upload-blocks-client", "hang-before-reading", dir + "server.go", "1 << 30}", "map[bool]int{false: 1 << 30}[BUG]}", "beside0 hangs"},
		{
			"upload-blocks-upstream", "hang-before-reading", dir + "hostconnections.go", "func (g *generation) reserve(l *lane) *lane {",
			"OLD\nif BUG { return g.shared.Load() }", "beside0 hangs",
		},
		{"upgrade-uses-http2", "upgrade", roundTrip, "t.lane = g.upgradeLane()", "if !BUG { OLD }", unserved},
		{
			"rejection-resets-upload", "limit-exceeded,upload", dir + "body/upload.go", "if !u.stream && !awaitsContinue",
			"if !BUG && !u.stream && !awaitsContinue", "got no response",
		},
	} {
		bugs = append(bugs, planted.Bug{Name: b[0], File: b[2], Old: b[3], Text: b[4], Finding: b[5]})
		values[b[0]] = b[1]
	}
	binary, err := planted.Build(t.Context(), "../../..", dir, t.TempDir(), bugs)
	if err != nil {
		t.Fatal(err)
	}
	for _, bug := range append(slices.CompactFunc(bugs, planted.IsSame), planted.Bug{Name: "none"}) {
		args := []string{"-test.run", "^TestMatrix$", "-matrix-only", values[bug.Name]}
		if bug.Finding != "" {
			args = append(args, "-matrix-hang", "10s")
		}
		if err := bug.Run(t.Context(), binary, "realtime", args...); err != nil {
			t.Errorf("%.3000s", err)
		}
	}
}
