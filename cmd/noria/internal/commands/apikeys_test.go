package commands

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The commands print new keys, paginate, escape terminal controls, and never echo a key given in
// place of its name.
func TestAPIKeyCommands(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	dir := t.TempDir()
	var file strings.Builder
	for i := range callers.MaxPage + 1 {
		fmt.Fprintf(&file, "- {sha256: %s, id: user%d, org: \"a\u202eb\"}\n", identity.HashKey(fmt.Sprint("key", i)), i)
	}
	for name, text := range map[string]string{
		"keys.yaml":  file.String(),
		"noria.yaml": "identities: {keys: {file: keys.yaml}}\nlimits: {all: {key: identity.id, limit: 1/s}}\nroutes: {web: {limits: [all]}}\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, node := serveNode(t, "--config", filepath.Join(dir, "noria.yaml"))
	run := func(want int, args ...string) (stdout, stderr string) {
		t.Helper()
		status, stdout, stderr := runCLI(t, []string{"NORIA_CLIENT_ADMIN=" + node.Admin, "NORIA_CLIENT_TIMEOUT=1m"},
			append([]string{"api-keys"}, args...)...)
		if status != want {
			t.Fatalf("%q exits with %d, want %d: %s", args, status, want, stderr)
		}
		return stdout, stderr
	}

	out, errs := run(cli.StatusOK, "create", "--id", "0123456789abcdef", "--attribute", "team=a,b=c", "--attribute", "x=y")
	secret := strings.TrimSuffix(out, "\n")
	name := identity.HashKey(secret)[:16]
	if !strings.Contains(errs, "created the key "+name) || strings.Contains(errs, secret) {
		t.Errorf("create prints %q, and %q as an error", out, errs)
	}

	var made callers.NewKey
	out, _ = run(cli.StatusOK, "rotate", name, "--output", "json")
	if err := json.Unmarshal([]byte(out), &made); err != nil || made.Key.Name != identity.HashKey(made.Secret)[:16] ||
		made.Key.Attributes["team"] != "a,b=c" || made.Replaced.Name != name {
		t.Errorf("rotate prints %s: %v", out, err)
	}

	out, _ = run(cli.StatusOK, "list")
	if lines := strings.Count(out, "\n"); lines != 1+callers.MaxPage+1+2 || strings.Contains(out, "\u202e") ||
		strings.Count(out, " file ") != callers.MaxPage+1 {
		t.Errorf("list prints %d lines, which begin with %.500q", lines, out)
	}

	for _, args := range [][]string{
		{"revoke", secret},
		{"revoke", "ann", secret},
		{"rotate", "ann", "--id", secret},
		{"create", secret},
		{"revoke"},
		{"create"},
		{"create", "--id", "a", "--attribute", "x"},
	} {
		if out, errs := run(cli.StatusUsage, args...); strings.Contains(out+errs, secret) {
			t.Errorf("%q prints %q and %q", args, out, errs)
		}
	}
	run(cli.StatusFailed, "revoke", "0123456789abcdef") // counts as the name of a key
	if out, _ = run(cli.StatusOK, "revoke", "--id", "0123456789abcdef"); strings.Count(out, "revoked the key") != 2 {
		t.Errorf("revoke prints %q", out)
	}
	if out, _ = run(cli.StatusOK, "revoke", name); !strings.Contains(out, "already revoked") {
		t.Errorf("a second revoke prints %q", out)
	}
}
