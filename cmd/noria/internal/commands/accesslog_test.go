package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// A node whose access log cannot be opened does not start, and returns the reason.
func TestAccessLogNotThere(t *testing.T) {
	args := append([]string{"serve", "--upstream", "http://127.0.0.1:1", "--access-log", filepath.Join(t.TempDir(), "no", "folder")}, free()...)
	status, _, errs := once(t, nil, args...)
	if status != cli.StatusUsage || !strings.Contains(errs, "--access-log") || !strings.Contains(errs, "no such file or directory") {
		t.Errorf("it ends with %d, %s", status, errs)
	}
}
