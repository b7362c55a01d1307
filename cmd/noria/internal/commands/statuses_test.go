package commands

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A route that only serves /v1/auth cannot count by status. Reloads, config check and serve all reject it.
func TestCountBehindAuth(t *testing.T) {
	testtier.Realtime(t)
	const valid = "limits: {login: {key: client.ip, limit: sliding 5 per 15m ban 15m}}\nroutes: {r: {limits: login}}\n"
	const reason = "with count, which /v1/auth cannot enforce"
	path := filepath.Join(writeTree(t, map[string]string{"noria.yaml": valid}), "noria.yaml")
	r, _ := serveNode(t, "--config", path)
	if err := os.WriteFile(path, []byte(strings.Replace(valid, "key:", "count: 401, key:", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	r.signals <- syscall.SIGHUP
	r.waitLine(r.err, reason)
	for _, args := range [][]string{
		{"config", "check", path}, {"config", "check", "--skip-files", path}, append([]string{"serve"}, withFreePorts("--config", path)...),
	} {
		if status, _, errs := runCLI(t, nil, args...); status == cli.StatusOK || !strings.Contains(errs, reason) {
			t.Errorf("%s: status %d, %s", args, status, errs)
		}
	}
}
