//go:build unix

package commands

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// exposeTempDirs makes t's directories world-accessible, or skips the test if a parent prevents it.
func exposeTempDirs(t *testing.T) {
	t.Helper()
	if err := os.Chmod(filepath.Dir(t.TempDir()), 0o755); err != nil {
		t.Fatal(err)
	}
	for dir := filepath.Dir(t.TempDir()); ; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err != nil || info.Mode()&0o001 == 0 {
			testtier.Missing(t, "others cannot enter %s", dir)
		}
		if dir == filepath.Dir(dir) {
			return
		}
	}
}

// Parent directories count, and files that the user cannot fix are ignored.
func TestWorldReadableDetection(t *testing.T) {
	for name, c := range map[string]struct {
		mode, parent os.FileMode
		owner        int // 0 for this user
		mounted      bool
		want         settings.ReadAccess
	}{
		"for its owner alone":                 {0o600, 0o755, 0, false, settings.OwnRead},
		"for its group":                       {0o660, 0o755, 0, false, settings.OwnRead},
		"for all":                             {0o644, 0o755, 0, false, settings.AllRead},
		"for all in a private directory":      {0o644, 0o700, 0, false, settings.OwnRead},
		"for all in a group directory":        {0o644, 0o750, 0, false, settings.OwnRead},
		"another's, for all":                  {0o644, 0o755, 12345, false, settings.AllRead},
		"for all, as the kubelet writes it":   {0o644, 0o755, 0, true, settings.OwnRead},
		"another's, as the kubelet writes it": {0o644, 0o755, 12345, true, settings.OwnRead},
	} {
		t.Run(name, func(t *testing.T) {
			exposeTempDirs(t)
			parent := filepath.Join(t.TempDir(), "parent")
			path := filepath.Join(parent, "key")
			if err := os.Mkdir(parent, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
				t.Fatal(err)
			}
			if c.mounted { // key -> ..data/key, ..data -> ..2026
				if err := os.Mkdir(filepath.Join(parent, "..2026"), 0o755); err != nil {
					t.Fatal(err)
				}
				written := filepath.Join(parent, "..2026", "key")
				for _, err := range []error{
					os.Rename(path, written), os.Symlink("..2026", filepath.Join(parent, "..data")), os.Symlink("..data/key", path),
				} {
					if err != nil {
						t.Fatal(err)
					}
				}
			}
			if c.owner != 0 {
				if err := os.Chown(path, c.owner, c.owner); err != nil {
					testtier.Missing(t, "only root can give a file away")
				}
			}
			if err := os.Chmod(path, c.mode); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(parent, c.parent); err != nil {
				t.Fatal(err)
			}
			if got := settings.Readers(path); got != c.want {
				t.Errorf("readers returns %d, want %d", got, c.want)
			}
		})
	}
}

// Startup and config check each warn once, with a fix, and only about files with secrets.
func TestWarnWorldReadableSecrets(t *testing.T) {
	testtier.Realtime(t)
	exposeTempDirs(t)
	s := newSecureDir(t, "--nodes", "1")
	file := func(name string) string { return filepath.Join(s.dir, name) }
	write := func(name, text string) {
		if err := os.WriteFile(file(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("other tokens", "a token-0123456789abcdef")
	write("digests", "a sha256:"+strings.Repeat("0f", 32))
	write("open.yaml", `
node: {name: node-1}
peer: {ca: ca.crt, cert: node-1.crt, key: node-1.key}
gossip: {keyring: node-1.gossip}
admin: {token_file: digests}
api: {token_file: other tokens}
limits: {a: {key: [client.ip], limit: 5/s}}
routes: {all: {path: /, upstreams: ["http://127.0.0.1:1"], limits: [a], headers: {X-Api-Key: sk-of-the-upstream}}}
`)
	if err := os.Chmod(s.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	const warning = "secrets are world-readable"
	const logged = "secrets are world-readable"
	want := "chmod o= " + file("node-1.gossip") + " " + file("node-1.key") + " " + file("open.yaml") + " '" + file("other tokens") + "'"
	for _, mode := range []os.FileMode{0o640, 0o644} {
		for _, name := range []string{"other tokens", "node-1.key", "node-1.gossip", "digests", "open.yaml"} {
			if err := os.Chmod(file(name), mode); err != nil {
				t.Fatal(err)
			}
		}
		status, out, errs := runCLI(t, nil, "config", "check", file("open.yaml"))
		if status != cli.StatusOK || strings.Contains(out, warning) != (mode == 0o644) ||
			mode == 0o644 && !strings.Contains(out, want+"\n") {
			t.Errorf("config check of files with mode %o says %s%s, want %s of open ones", mode, out, errs, want)
		}
		r := start(t, nil, append([]string{"serve", "--config", file("open.yaml")}, withFreePorts()...)...)
		r.waitLine(r.err, `"msg":"ready"`)
		var line struct{ Command string }
		switch n := strings.Count(r.err.String(), logged); {
		case n == 0 && mode == 0o640:
		case n != 1 || mode != 0o644:
			t.Errorf("%d warnings of files with mode %o:\n%s", n, mode, r.err)
		case json.Unmarshal([]byte(r.waitLine(r.err, logged)), &line) != nil || line.Command != want:
			t.Errorf("it suggests %s, want %s", line.Command, want)
		}
		r.stop()
		r.wait()
	}
}
