package admit_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/watch"
)

// A changed file of prices comes into force. One that is broken, empty or gone leaves the old prices, and is logged.
func TestPricesFollowTheirFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "prices.yaml")
		write := func(text string) error { return os.WriteFile(path, []byte(text), 0o600) }
		if err := write("m: {input: 1, output: 2, max_output: 100}"); err != nil {
			t.Fatal(err)
		}
		var log bytes.Buffer
		r, err := admit.New(admit.Config{Policy: parse(t, fmt.Sprintf("prices: {file: %q}", path)), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = r.Run(ctx) }()
		expect := func(err error, most int64, logged string) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * watch.Every)
			synctest.Wait()
			if price, _ := r.Current().Prices().Of("m"); price.MaxOutput != most || !strings.Contains(log.String(), logged) {
				t.Errorf("max_output is %d, and the log has %q; want %d and %q", price.MaxOutput, &log, most, logged)
			}
		}
		expect(write("m: {input: 1, output: 2, max_output: 200}"), 200, "changed file read")
		expect(write("m: {input: 1, max_output: 300}"), 200, "1:1: m has no output")
		expect(write(""), 200, "the file is empty")
		expect(os.Remove(path), 200, "no such file")
		expect(write("m: {input: 1, output: 2, max_output: 400}"), 400, "")
	})
}
