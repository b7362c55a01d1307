package commands

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// With --strict, config check prints its warnings and fails. A policy without warnings passes.
func TestCheckStrict(t *testing.T) {
	for method, want := range map[string]int{`"POST"`: cli.StatusFine, `"post"`: cli.StatusFailed, "post": cli.StatusUsage} {
		path := written(t, "limits: {l: {limit: 1/s, when: 'method == "+method+"'}}\nroutes: {r: {limits: [l]}}\n")
		status, out, errs := once(t, nil, "config", "check", "--strict", path)
		if status != want || strings.Contains(out, "methods are uppercase") != (want == cli.StatusFailed) {
			t.Errorf("%s: config check ends with %d, %q, %q, want %d", method, status, out, errs, want)
		}
	}
}
