package cli

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestLoggedDurationsHaveUnits(t *testing.T) {
	for format, want := range map[string]string{
		"json": `"took_ms":23.011,"waited_ms":600000,"left":3,"err":"gone"}`,
		"text": `took=23.010996ms waited=10m0s left=3 err=gone`,
	} {
		var b strings.Builder
		Logging{Format: format}.Logger(&b).Warn("left", "took", 23010996*time.Nanosecond, "waited", 10*time.Minute,
			"left", 3, "err", errors.New("gone"))
		if line := strings.TrimSpace(b.String()); !strings.HasSuffix(line, want) {
			t.Errorf("%s: %s, want the end %s", format, line, want)
		}
	}
}
