package gateway_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/watch"
)

// An invalid, empty or missing file is logged and keeps the old prices.
func TestPriceFileReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "prices.yaml")
		write := func(text string) error { return os.WriteFile(path, []byte(text), 0o600) }
		if err := write("m: {input: 0, output: 1000}"); err != nil {
			t.Fatal(err)
		}
		const amount = "quota 100 per day"
		b := budgetCluster{newScriptedCluster(t, fmt.Sprintf("prices: {file: %q}", path),
			"budget: {key: identity.id, unit: usd, limit: "+amount+"}",
			"limits: [tokens, budget], llm: {reserve: strict}"), amount}
		expect := func(err error, total, logged string) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * watch.Every)
			b.send(postChat, chatWith("m", ""), chatUsage(0, 1000))
			b.wantDollars(logged, total)
			if log := b.gateways[0].log.String(); !strings.Contains(log, logged) {
				t.Errorf("the log is %q, want %q", log, logged)
			}
		}
		expect(write("m: {input: 0, output: 2000}"), "2.00", "file reloaded")
		expect(write("m: {input: 0}"), "4.00", "1:1: m has no output")
		expect(write(""), "6.00", "the file is empty")
		expect(os.Remove(path), "8.00", "no such file")
		expect(write("m: {input: 0, output: 0.00001}"), "8.00000001", "if this is a per-token price, use 10")
	})
}
