package commands

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/ctl"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// setAddresses writes a running node's addresses into its configuration.
func (s secureDir) setAddresses(node string, at readyLine) {
	s.t.Helper()
	text := s.read(node + ".yaml")
	for was, is := range map[string]string{ctl.DefaultGRPC: at.GRPC, ctl.DefaultAdmin: at.Admin, "127.0.0.1:8083": at.API} {
		text = bytes.Replace(text, []byte(`"`+was+`"`), []byte(`"`+is+`"`), 1)
	}
	if err := os.WriteFile(filepath.Join(s.dir, node+".yaml"), text, 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// --secure supplies node addresses. --node accepts a name or any of the node's addresses.
func TestNodeForEveryCommand(t *testing.T) {
	testtier.Long(t)
	s := newSecureDir(t, "a")
	_, ready := serveNode(t, "--config", filepath.Join(s.dir, "a.yaml"))
	s.setAddresses("a", ready)
	foreign := t.TempDir() // an admin's directory on another machine
	for _, name := range []string{pki.FileCA, pki.FileAdminTokens} {
		if err := os.WriteFile(filepath.Join(foreign, name), s.read(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, where := range [][]string{
		{"--secure", s.dir},
		{"--secure", s.dir, "--node", "a"},
		{"--secure", s.dir, "--node", ready.API},
		{"--secure", foreign, "--node", ready.GRPC},
		{"--secure", foreign, "--node", ready.Admin},
	} {
		for _, command := range []string{"check k 5/m --cost 0", "status", "health", "ring k", "members", "keys list", "events --list"} {
			line := append(strings.Fields(command), where...)
			if status, out, errs := runCLI(t, nil, line...); status != cli.StatusOK || out == "" {
				t.Errorf("%q exits with %d, %q, %q", line, status, out, errs)
			}
		}
	}
	status, _, errs := runCLI(t, nil, "status", "--secure", s.dir, "--node", "b")
	if status != cli.StatusUsage || !strings.Contains(errs, "expected HOST:PORT") ||
		!strings.Contains(errs, "or a node name from "+s.dir+": a") {
		t.Errorf("status of a node that the directory does not have exits with %d, %q", status, errs)
	}
}

func TestAddressFlagOverridesEnvironment(t *testing.T) {
	testtier.Realtime(t)
	_, ready := serveNode(t, "--name", "a")
	for _, c := range []struct{ env, flag, addr string }{
		{"NORIA_CLIENT_ADMIN=127.0.0.1:1", "--node", ready.Admin},
		{"NORIA_CLIENT_NODE=127.0.0.1:1", "--admin", ready.Admin},
		{"NORIA_CLIENT_NODE=" + ready.GRPC, "--strict", ""},
	} {
		line := []string{"health", c.flag}
		if c.addr != "" {
			line = append(line, c.addr)
		}
		if status, _, errs := runCLI(t, []string{c.env}, line...); status != cli.StatusOK {
			t.Errorf("%s noria %q exits with %d, %q", c.env, line, status, errs)
		}
	}
}

// --admin needs no other address and overrides a node in the environment.
func TestAdminAlone(t *testing.T) {
	testtier.Realtime(t)
	flags, _ := keyringFlags(t, "--name", "a")
	_, ready := serveNode(t, append(flags, "--config", tempFile(t, quotaPolicy(t)))...)
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("ZmVkY2JhOTg3NjU0MzIxMA==\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	needs := map[string]struct {
		args    []string
		wantErr string // empty on success
	}{
		"noria keys install":     {args: []string{"--key-file", key}},
		"noria keys use":         {[]string{"0123"}, "a has no key"},
		"noria keys remove":      {[]string{"0123"}, "no member has key"},
		"noria members forget":   {[]string{"b", "--yes"}, "no such member"},
		"noria state begin-anew": {args: []string{"--yes"}},
		"noria events":           {args: []string{"--list"}},
		"noria top":              {args: []string{"--output", "json"}},

		"noria usage":           {args: []string{"ann"}},
		"noria limits set":      {args: []string{"calls", "--for", "identity.id=ann", "deny"}},
		"noria limits grant":    {args: []string{"calls", "--for", "identity.id=ann", "5", "--id", "t"}},
		"noria limits reset":    {args: []string{"calls", "--for", "identity.id=ann"}},
		"noria limits adjust":   {args: []string{"team", "--for", "identity.org=acme", "--by", "+5", "--id", "t"}},
		"noria limits block":    {args: []string{"team", "--for", "identity.org=other", "--until", "1h"}},
		"noria limits remove":   {[]string{"calls", "--for", "identity.id=bob"}, "no override"},
		"noria limits import":   {args: []string{tempFile(t, strings.Replace(blockAnn, "ann", "eve", 1))}},
		"noria api-keys create": {args: []string{"--id", "bob"}},
		"noria api-keys revoke": {[]string{"--id", "kim"}, "Not found"},
		"noria api-keys update": {[]string{"--id", "kim", "--org", "acme"}, "Not found"},
		"noria api-keys rotate": {[]string{"--id", "kim"}, "Not found"},
	}
	var tested []string
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		if c.Flags().Lookup("admin") == nil || c.Flags().Lookup("node") == nil { // without --node, it opens that port
			continue
		}
		tested = append(tested, c.Name())
		need := needs[c.CommandPath()]
		line := slices.Concat(strings.Fields(c.CommandPath())[1:], need.args, []string{"--admin", ready.Admin, "--token-file", flags[3]})
		for _, env := range [][]string{nil, {"NORIA_CLIENT_NODE=" + ready.Peer}} {
			r := start(t, env, line...)
			if c.CommandPath() == "noria top" { // it runs until it is stopped
				r.waitLine(r.out, `"node":"a"`)
				r.stop()
			}
			status, out, errs := r.wait(), r.out.String(), r.err.String()
			if need.wantErr == "" && (status != cli.StatusOK || out == "") || !strings.Contains(errs, need.wantErr) {
				t.Errorf("%q noria %q exits with %d, %q, %q", env, line, status, out, errs)
			}
		}
	}
	if !slices.Contains(tested, "status") {
		t.Errorf("only %q have --admin", tested)
	}
}

// status needs only --admin, and rejects addresses of different nodes.
func TestStatusByAdmin(t *testing.T) {
	testtier.Realtime(t)
	_, a := serveNode(t, "--name", "a")
	_, b := serveNode(t, "--name", "b")
	for _, where := range [][]string{{"--admin", a.Admin}, {"--admin", a.Admin, "--node", a.GRPC}} {
		status, out, errs := runCLI(t, nil, append([]string{"status"}, where...)...)
		if status != cli.StatusOK || !strings.HasPrefix(out, "a ready, one of 1") ||
			!strings.Contains(out, a.Gossip) || !strings.Contains(out, "VERSION") {
			t.Errorf("status %q exits with %d, %q, %q", where, status, out, errs)
		}
	}
	if status, _, errs := runCLI(t, nil, "status", "--admin", a.Admin, "--node", b.GRPC); status != cli.StatusUsage ||
		!strings.Contains(errs, "both must address the same node") {
		t.Errorf("status of two nodes exits with %d, %q", status, errs)
	}
}
