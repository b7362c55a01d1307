package settings

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// parseSettings returns serve's settings for a file's text, env and args.
func parseSettings(t *testing.T, text string, env []string, args ...string) (Settings, error) {
	t.Helper()
	var s Settings
	cmd := &cobra.Command{Use: "serve", SilenceErrors: true, SilenceUsage: true}
	Add(cmd.Flags(), &s)
	p := &cli.Process{Env: cli.Environ(env)}
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return p.FromEnv(cmd) }
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		in, err := FromFile(cmd.Flags(), "noria.yaml", []byte(text), p.Env)
		s.Policy = in.Policy
		return err
	}
	cmd.SetArgs(append([]string{}, args...))
	err := cmd.Execute()
	return s, err
}

// samples returns a flag, variable and file value for every setting.
func samples() map[string][3]string {
	all := map[string][3]string{
		"name":                 {"a", "b", "c"},
		"role":                 {"gateway", "holder", "gateway"},
		"max-keys":             {"1", "2", "3"},
		"peer-wait":            {"1ms", "2ms", "3ms"},
		"holder-wait":          {"1s", "2s", "3s"},
		"drain-timeout":        {"1s", "2s", "3s"},
		"zone":                 {"x", "y", "z"},
		"stream-drain-timeout": {"1s", "2s", "3s"},
		"drain-delay":          {"1s", "2s", "3s"},
		"state":                {"a", "b", "c"},
		"state-sync":           {"always", "second", "always"},
		"state-every":          {"1s", "2s", "3s"},
		"join":                 {"a:1,dns://b:2", "srv://_c._tcp.d", "file:///d"},
		"dns":                  {"a:53", "b:53", "c:53"},
		"label":                {"x", "y", "z"},
		"failure-domain":       {"x", "y", "z"},
		"holders":              {"3", "5", "9"},
		"serve-alone":          {"true", "false", "true"},
		"fence":                {"1s", "2s", "3s"},
		"move-rate":            {"2000000", "3000000", "4000000"},
		"forget-after":         {"1m", "2m", "3m"},
		"members-dir":          {"/a", "/b", "off"},
		"advertise-peer":       {"h:1", "h:2", "h:3"},
		"advertise-gossip":     {"10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3"},
		"upstream":             {"http://a", "http://b", "http://c"},
		"limit":                {"1/s", "2/s", "3/s"},
		"key":                  {"header.A", "header.B", "header.C"},
		"tls-cert":             {"a.pem", "b.pem", "c.pem"},
		"tls-key":              {"a.key", "b.key", "c.key"},
		"insecure":             {"true", "false", "true"},
		"peer-ca":              {"a.pem", "b.pem", "c.pem"},
		"peer-cert":            {"a.pem", "b.pem", "c.pem"},
		"peer-key":             {"a.key", "b.key", "c.key"},
		"peer-names":           {"{name}.a", "{name}.b", "{name}.c"},
		"secret-file":          {"a", "b", "c"},
		"secret-mode":          {"accept", "use", "require"},
		"gossip-keyring":       {"a", "b", "c"},

		"api-budget-resets": {"true", "false", "true"},
		"admin-needs-token": {"true", "false", "true"},

		"api-tls-cert":     {"a.pem", "b.pem", "c.pem"},
		"api-tls-key":      {"a.key", "b.key", "c.key"},
		"api-client-ca":    {"a.pem", "b.pem", "c.pem"},
		"api-token-file":   {"a", "b", "c"},
		"admin-tls-cert":   {"a.pem", "b.pem", "c.pem"},
		"admin-tls-key":    {"a.key", "b.key", "c.key"},
		"admin-token-file": {"a", "b", "c"},
		"rls-config":       {"a", "b", "c"},
		"rls-ignore":       {"a", "b,*.md", ".*"},
		"rls-headers":      {"A,B,C", "D,E,F", "none"},
		"rls-costs":        {"before", "after", "before"},

		"proxy-protocol-from":  {"10.0.0.0/8", "192.0.2.1", "2001:db8::/32"},
		"max-conns":            {"1", "2", "3"},
		"max-conns-per-client": {"1", "2", "3"},
		"trusted-proxies":      {"10.0.0.0/8", "none", "192.0.2.1"},
		"client-idle":          {"1m", "2m", "3m"},
		"upstream-proxy":       {"env", "http://b:1", "http://c:1"},
		"max-conn-age":         {"1m", "2m", "0"},
		"max-conn-age-grace":   {"1m", "2m", "3m"},
		"max-streams":          {"1", "2", "3"},
		"max-calls":            {"1", "2", "3"},
		"max-body-memory":      {"1048576", "2097152", "3145728"},
		"max-body-files":       {"0", "1", "2"},
		"max-keys-per-limit":   {"1", "2", "3"},
		"shed-after":           {"1s", "2s", "3s"},

		"log-level":  {"debug", "warn", "error"},
		"log-format": {"text", "json", "text"},
		"access-log": {"/a", "/b", "/c"},
	}
	for _, p := range PortTable() {
		all[p.Name] = [3]string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"}
	}
	return all
}

func TestFlagOverridesEnvOverridesFile(t *testing.T) {
	testtier.Slow(t)
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	Add(flags, new(Settings))
	values := samples()
	everything := cmp.Exporter(func(reflect.Type) bool { return true })
	byIsSet := cmp.Comparer(func(a, b interface{ IsSet() bool }) bool { return a.IsSet() == b.IsSet() })
	flags.VisitAll(func(f *pflag.Flag) {
		v, ok := values[f.Name]
		if !ok {
			t.Errorf("--%s has no samples in this test", f.Name)
			return
		}
		delete(values, f.Name)
		env, field := cli.Annotation(f, cli.InEnv), cli.Annotation(f, cli.InFile)
		section, name, ok := strings.Cut(field, ".")
		if want := "NORIA_" + strings.ToUpper(section+"_"+name); !ok || env != want {
			t.Errorf("--%s has the field %q and the variable %s, want %s", f.Name, field, env, want)
		}
		file := fmt.Sprintf("%s:\n  %s: %q\n", section, name, v[2])
		want := func(i int) Settings {
			s, err := parseSettings(t, "", nil, "--"+f.Name+"="+v[i])
			if err != nil {
				t.Fatalf("--%s=%s: %v", f.Name, v[i], err)
			}
			return s
		}
		for _, c := range []struct {
			by   string
			env  []string
			args []string
			want Settings
		}{
			{"the flag", []string{env + "=" + v[1]}, []string{"--" + f.Name + "=" + v[0]}, want(0)},
			{"the variable", []string{env + "=" + v[1]}, nil, want(1)},
			{"the file, as an empty variable is none", []string{env + "="}, nil, want(2)},
		} {
			got, err := parseSettings(t, file, c.env, c.args...)
			if diff := cmp.Diff(c.want, got, everything, byIsSet); err != nil || diff != "" {
				t.Errorf("--%s is not decided by %s: %v (-want +got):\n%s", f.Name, c.by, err, diff)
			}
		}
	})
	for name := range values {
		t.Errorf("there is no --%s", name)
	}
}

// Scripts rely on the default ports.
func TestDefaults(t *testing.T) {
	got, err := parseSettings(t, "", nil)
	want := Ports{
		PortHTTP: "127.0.0.1:8080", PortAPI: "127.0.0.1:8083", PortGRPC: "127.0.0.1:8081", PortAdmin: "127.0.0.1:8082",
		PortPeer: "127.0.0.1:7947", PortGossip: "127.0.0.1:7946",
	}
	if err != nil || got.Listen != want {
		t.Errorf("ports are %+v, %v, want %+v", got.Listen, err, want)
	}
	if host, _ := os.Hostname(); got.Name != host || got.Join != nil || got.Alone || got.Gateway.Upstream != nil {
		t.Errorf("settings are %+v, want the name %q, nobody to join and no upstream", got, host)
	}
}

func TestExposedPortsRequireProtection(t *testing.T) {
	for _, c := range []struct {
		args string
		want string // flags in the error, "" for no error
	}{
		{"", ""},
		{"--api 127.0.0.1:1 --grpc localhost:1 --admin [::1]:1", ""},
		{"--http 0.0.0.0:80", ""},
		{"--peer 10.0.0.1:1", "--peer-ca"},
		{"--gossip 10.0.0.1:1", "--gossip-keyring"},
		{"--api 10.0.0.1:1", "--api-token-file --api-client-ca"},
		{"--grpc [::]:1", "--api-token-file --api-client-ca"},
		{"--admin noria.example.com:1", "--admin-token-file"},
		{
			"--peer 10.0.0.1:1 --gossip 10.0.0.1:1 --api 10.0.0.1:1 --grpc 10.0.0.1:1 --admin 10.0.0.1:1",
			"--peer-ca --gossip-keyring --api-token-file --admin-token-file",
		},
		{"--peer 10.0.0.1:1 --gossip 10.0.0.1:1 --api 10.0.0.1:1 --grpc 10.0.0.1:1 --admin 10.0.0.1:1 --insecure", ""},
		{"--peer 10.0.0.1:1 --peer-ca a --peer-cert a --peer-key a", ""},
		{"--gossip 10.0.0.1:1 --gossip-keyring a", ""},
		{"--api 10.0.0.1:1 --api-token-file a", ""},
		{"--api 10.0.0.1:1 --api-tls-cert a --api-tls-key a", "--api-token-file --api-client-ca"},
		{"--grpc 10.0.0.1:1 --api-tls-cert a --api-tls-key a", "--api-token-file --api-client-ca"},
		{"--redis 10.0.0.1:1 --api-tls-cert a --api-tls-key a", "--api-token-file --api-client-ca"},
		{"--grpc 10.0.0.1:1 --api-tls-cert a --api-tls-key a --insecure", ""},
		{"--api 10.0.0.1:1 --grpc 10.0.0.1:2 --redis 10.0.0.1:3 --api-tls-cert a --api-tls-key a --api-client-ca a", ""},
		{"--admin 10.0.0.1:1 --admin-tls-cert a --admin-tls-key a", "--admin-token-file"},
		{"--admin 10.0.0.1:1 --admin-token-file a", ""},
		{"--peer 10.0.0.1:1 --gossip 10.0.0.1:1", "--secret-file"},
		{"--peer 10.0.0.1:1 --gossip 10.0.0.1:1 --secret-file a", ""},
		{"--admin 10.0.0.1:1 --api 10.0.0.1:1 --secret-file a", "--admin-token-file --api-token-file"},
		{"--secret-mode require", "--secret-file"},
		{"--secret-file a --gossip-keyring a --peer-ca a --peer-cert a --peer-key a", "--secret-file --gossip-keyring --peer-ca"},
		{"--peer-ca a", "--peer-ca --peer-cert"},
		{"--peer-cert a --peer-key a", "--peer-cert --peer-ca"},
		{"--api-client-ca a", "--api-tls-cert"},
		{"--admin-tls-key a", "--admin-tls-key --admin-tls-cert"},
	} {
		s, err := parseSettings(t, "", nil, strings.Fields(c.args)...)
		if err != nil {
			t.Fatalf("%s: %v", c.args, err)
		}
		err = s.Check()
		if (err == nil) != (c.want == "") {
			t.Errorf("%s: %v, want %q", c.args, err, c.want)
			continue
		}
		for want := range strings.FieldsSeq(c.want) {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s in it", c.args, err, want)
			}
		}
	}
}

// Only noria ratelimit without state skips DNS addresses that refuse connections.
func TestSkipsRefusing(t *testing.T) {
	dns := []string{"dns://peers:7946", "srv://_gossip._tcp.peers"}
	for name, c := range map[string]struct {
		Settings
		want bool
	}{
		"ratelimit":   {Settings{EnvoyCompat: &EnvoyCompat{}, Join: dns}, true},
		"serve":       {Settings{Join: dns}, false},
		"with state":  {Settings{EnvoyCompat: &EnvoyCompat{}, Join: dns, State: persistence{choice: "state"}}, false},
		"state off":   {Settings{EnvoyCompat: &EnvoyCompat{}, Join: dns, State: persistence{choice: stateOff}}, true},
		"with a file": {Settings{EnvoyCompat: &EnvoyCompat{}, Join: append(dns, "file://nodes")}, false},
	} {
		if got := c.SkipsRefusing(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
