package commands

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// config init keeps secrets private, can add nodes, and overwrites only with --force.
func TestConfigInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "secure")
	do := func(want int, args ...string) (pki.Report, string) {
		t.Helper()
		status, out, errs := runCLI(t, nil, append([]string{"config", "init", "--dir", dir, "--output", "json"}, args...)...)
		var data pki.Report
		if status != want || want == cli.StatusOK && json.Unmarshal([]byte(out), &data) != nil {
			t.Errorf("config init %v exits with %d, %s%s", args, status, out, errs)
		}
		return data, errs
	}
	read := func(name string) []byte {
		t.Helper()
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	do(cli.StatusOK, "--tls", "--nodes", "2")
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 4+2*4 {
		t.Fatalf("%d files, %v", len(entries), err)
	}
	for _, e := range entries {
		info, err := e.Info()
		secret := slices.Contains([]string{".key", ".gossip", ".tokens"}, filepath.Ext(e.Name()))
		if want := map[bool]os.FileMode{true: 0o600, false: 0o644}[secret]; err != nil || info.Mode() != want {
			t.Errorf("%s has mode %v, %v, want %v", e.Name(), info.Mode(), err, want)
		}
	}
	if a, b := read("node-1.key"), read("node-2.key"); bytes.Equal(a, b) || !bytes.Equal(read("node-1.gossip"), read("node-2.gossip")) {
		t.Error("nodes share a private key, or not the gossip key")
	}
	for _, name := range []string{"node-1.yaml", "node-2.yaml"} {
		if status, _, errs := runCLI(t, nil, "config", "check", filepath.Join(dir, name)); status != cli.StatusOK {
			t.Errorf("config check %s: %s", name, errs)
		}
	}
	ca, cert := read(pki.FileCA), read("node-1.crt")
	if _, errs := do(cli.StatusUsage, "--tls", "--nodes", "2"); !strings.Contains(errs, "already contains node-1.crt, node-2.crt") ||
		!strings.Contains(errs, "--renew") {
		t.Errorf("a second time it says %s", errs)
	}
	if data, _ := do(cli.StatusOK, "--tls", "node-3", "gw=10.0.0.9"); !slices.Contains(data.Kept, pki.FileCA) ||
		!bytes.Equal(read("node-3.gossip"), read("node-1.gossip")) {
		t.Errorf("for more nodes it makes %+v", data)
	}
	if text := string(read("gw.yaml")); !strings.Contains(text, `peer: "10.0.0.9:7947"`) ||
		!strings.Contains(string(read("node-3.yaml")), `grpc: "127.0.0.1:8101"`) {
		t.Errorf("the file of a node with a host is\n%s", text)
	}
	do(cli.StatusOK, "--tls", "--renew", "node-1")
	if !bytes.Equal(ca, read(pki.FileCA)) || bytes.Equal(cert, read("node-1.crt")) {
		t.Error("--renew changes the CA, or not the certificate")
	}
	do(cli.StatusOK, "--tls", "--force", "node-1")
	if bytes.Equal(ca, read(pki.FileCA)) {
		t.Error("--force keeps the CA")
	}
	for _, bad := range [][]string{
		{"x"},
		{"--tls", "../x"},
		{"--tls", "ca"},
		{"--tls", "a", "a"},
		{"--tls", "a="},
		{"--tls", "a=h:1"},
		{"--tls", "--renew", "nobody"},
		{"--tls", "a\nb"},
		{"--tls", "a\x1b[31m"},
		{"--tls", "a\u202eb"},
		{"--tls", "a\xff"},
		{"--tls", "a=h\nost"},
		{"--tls", "--label", "a\nb", "x"},
	} {
		before, _ := os.ReadDir(dir)
		do(cli.StatusUsage, bad...)
		if after, err := os.ReadDir(dir); err != nil || len(after) != len(before) {
			t.Errorf("config init %q leaves %d files where %d were, %v", bad, len(after), len(before), err)
		}
	}
	kept := dir
	dir = t.TempDir()
	do(cli.StatusUsage, "--tls", "--host", "a\nb")
	if made, err := os.ReadDir(dir); err != nil || len(made) > 0 {
		t.Errorf("config init for an invalid host leaves %v, %v", made, err)
	}
	dir = kept
	for _, odd := range []string{"node 4", "käse", "a'b\"c#d", "{x}: y", "-"} {
		do(cli.StatusOK, "--tls", "--", odd)
		if status, _, errs := runCLI(t, nil, "config", "check", filepath.Join(dir, odd+".yaml")); status != cli.StatusOK {
			t.Errorf("config check of the node %q: %s", odd, errs)
		}
	}
	dir = t.TempDir()
	do(cli.StatusOK)
	if status, _, errs := runCLI(t, nil, "config", "check", filepath.Join(dir, "noria.yaml")); status != cli.StatusOK {
		t.Errorf("config check: %s", errs)
	}
	do(cli.StatusUsage)
}

func TestGeneratedKeysLoadAsKeyring(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	var all string
	for _, size := range []string{"16", "24", "32"} {
		status, out, errs := runCLI(t, nil, "keys", "generate", "--bytes", size)
		if status != cli.StatusOK {
			t.Errorf("keys generate exits with %d, %s", status, errs)
		}
		all += out
	}
	if err := os.WriteFile(path, []byte(all), 0o600); err != nil {
		t.Fatal(err)
	}
	if f, err := server.OpenKeyFile(path, nil); err != nil || len(f.Ring.IDs()) != 3 {
		t.Errorf("openKeyFile: %v", err)
	}
	if status, _, errs := runCLI(t, nil, "keys", "generate", "--bytes", "17"); status != cli.StatusUsage ||
		!strings.Contains(errs, "expected 16, 24 or 32") {
		t.Errorf("17 bytes: %d, %s", status, errs)
	}
}

// Every command and flag in security.md exists.
func TestSecurityPage(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/security.md")
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)^(?:\$ )?(?:[A-Z_]+=\S+ )?(?:sudo )?noria (.*)$`).FindAllStringSubmatch(string(page), -1)
	if len(lines) < 10 {
		t.Fatalf("the page has %d commands", len(lines))
	}
	for _, l := range lines {
		for part := range strings.SplitSeq(l[1], "&& noria ") {
			text, _, _ := strings.Cut(part, " #")
			text, _, _ = strings.Cut(text, " < ")
			words := strings.Fields(strings.TrimSuffix(strings.TrimSpace(text), "&"))
			root := newRoot(&cli.Process{})
			cmd, rest, err := root.Find(words)
			if err != nil || cmd == root {
				t.Errorf("noria %s: %v", part, err)
				continue
			}
			flags := cmd.Flags()
			flags.SetInterspersed(true)
			if err := cmd.ParseFlags(rest); err != nil {
				t.Errorf("noria %s: %v", part, err)
			}
			if cmd.Args != nil {
				if err := cmd.Args(cmd, flags.Args()); err != nil && !strings.Contains(text, `"`) {
					t.Errorf("noria %s: %v", part, err)
				}
			}
		}
	}
	known := map[string]bool{}
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		c.Flags().VisitAll(func(f *pflag.Flag) { known["--"+f.Name] = true })
	}
	for _, flag := range regexp.MustCompile("--[a-z][a-z-]+").FindAllString(string(page), -1) {
		if !known[flag] && flag != "--cacert" {
			t.Errorf("the page names %s, which no command has", flag)
		}
	}
}

func TestSecureFleetRequiresTLSAndToken(t *testing.T) {
	testtier.Realtime(t)
	dir := filepath.Join(t.TempDir(), "secure")
	if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--dir", dir, "--nodes", "2"); status != cli.StatusOK {
		t.Fatal(errs)
	}
	_, d := startFleet(t, "--nodes", "2", "--secure", dir)
	n, env := d.Nodes[1], []string{"NORIA_CLIENT_SECURE=" + dir}
	for _, c := range []struct {
		env  []string
		args []string
		want int
		says string
	}{
		{env, []string{"check", "k", "5/m", "--node", n.GRPC}, cli.StatusOK, "allowed"},
		{env, []string{"status", "--node", n.GRPC}, cli.StatusOK, "one of 2"},
		{env, []string{"ring", "k", "--admin", n.Admin}, cli.StatusOK, "PARTITION"},
		{env, []string{"keys", "list", "--admin", n.Admin}, cli.StatusOK, "All members have the same keys"},
		{env, []string{"keys", "rotate", "--admin", n.Admin}, cli.StatusOK, "remove"},
		{env, []string{"keys", "use", "0123", "--admin", n.Admin}, cli.StatusUsage, "install it first"},
		{env, []string{"bench", "--duration", "100ms", n.GRPC}, cli.StatusOK, ""},
		{nil, []string{"health", "--admin", n.Admin}, cli.StatusOK, "ready"},
		{nil, []string{"check", "k", "5/m", "--node", n.GRPC}, cli.StatusUnreachable, "--tls-ca"},
		{nil, []string{"check", "k", "5/m", "--node", n.GRPC, "--tls-ca", filepath.Join(dir, pki.FileCA)}, cli.StatusUsage, "--token-file"},
		{nil, []string{"check", "k", "5/m", "--node", n.GRPC, "--tls", "--tls-name", "nobody"}, cli.StatusUnreachable, "certificate"},
		{
			nil, []string{
				"keys", "list", "--admin", n.Admin, "--tls-ca", filepath.Join(dir, pki.FileCA), "--token-file",
				filepath.Join(dir, pki.FileAPITokens),
			}, cli.StatusUsage, "unknown token",
		},
		{nil, []string{"ring", "--admin", n.Admin}, cli.StatusUsage, "--secure DIR"},
	} {
		status, out, errs := runCLI(t, c.env, c.args...)
		if status != c.want || !strings.Contains(out+errs, c.says) {
			t.Errorf("%v exits with %d, want %d and %q:\n%s%s", c.args, status, c.want, c.says, out, errs)
		}
	}
	if status, _, errs := runCLI(t, nil, "fleet", "--free-ports", "--nodes", "3", "--secure", dir); status != cli.StatusUsage ||
		!strings.Contains(errs, "node-3") {
		t.Errorf("a cluster with more nodes than certificates exits with %d, %s", status, errs)
	}
}
