package commands

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// config check and serve reject the same settings beside a policy, with an error that names the fix.
func TestPolicyMustFitSettings(t *testing.T) {
	const (
		upstream, publicHTTP, publicAPI = " --upstream=http://127.0.0.1:9", " --http=0.0.0.0:0", " --api=0.0.0.0:0 --insecure"

		limit      = "limits: {ip: {key: client.ip, limit: 1/s}}\n"
		proxied    = limit + "routes: {r: {upstreams: 'http://127.0.0.1:9', limits: [ip]}}\n"
		subrequest = limit + "routes: {r: {limits: [ip]}}\n"
		credential = "routes: {r: {upstreams: 'http://127.0.0.1:9', headers: {Authorization: Bearer a}, limits: []}}\n"
		byUser     = "limits: {u: {key: identity.id, limit: 1/s}}\nroutes: {r: {upstreams: 'http://127.0.0.1:9', limits: [u]}}\n"
		noPolicy   = "node: {name: a}\n"
	)
	for _, c := range []struct{ text, flags, variable, want string }{
		{noPolicy, upstream, "", ""},
		{"ipv6_bits: 56", upstream, "", "remove --upstream or gateway.upstream"},
		{"identities: {keys: {}}\ngateway: {upstream: 'http://127.0.0.1:9'}", "", "", "remove --upstream or gateway.upstream"},
		{proxied, "", "NORIA_GATEWAY_UPSTREAM=http://127.0.0.1:9", "remove --upstream or gateway.upstream"},

		{proxied, "--limit=5/s", "", "--limit is set, but applies only with --upstream"},
		{noPolicy, "", "NORIA_GATEWAY_KEY=header.X-Team", "--key is set, but applies only with --upstream"},
		{proxied + "gateway: {trusted_proxies: []}", "", "", "--trusted-proxies is set, but applies only with --upstream"},

		{"routes: {a: {upstreams: 'http://127.0.0.1:9'}, b: {path: /b}}", "", "", "route b has no upstreams"},
		{"routes: {a: {}, b: {path: /b, upstreams: 'http://127.0.0.1:9'}}", "", "", "route a has no upstreams"},
		{limit + "routes: {r: {path: '/export/*', limits: [ip]}}", "", "", "/export/*"},

		{proxied, "", "", ""},
		{proxied, publicHTTP, "", "the gateway listens on 0.0.0.0:0, and limit ip counts by client address"},
		{proxied + "trusted_proxies: []", publicHTTP, "", ""},
		{proxied + "trusted_proxies: [0.0.0.0/0]", "", "", "trusted_proxies includes addresses of untrusted clients"},
		{proxied, publicHTTP, "NORIA_TRUSTED_PROXIES=10.0.0.0/8", ""},
		{proxied, publicHTTP + " --proxy-protocol-from=10.0.0.0/8", "", ""},
		{byUser + "identities: {keys: {}}", publicHTTP, "", ""},
		{byUser + "identities: {keys: {}, anonymous: allow}", publicHTTP, "", "set trusted_proxies: []"},
		{subrequest, publicHTTP, "", ""},
		{subrequest, publicAPI, "", "/v1/auth listens on 0.0.0.0:0"},
		{subrequest, publicAPI + " --proxy-protocol-from=10.0.0.0/8", "", "/v1/auth listens on 0.0.0.0:0"},
		{subrequest + "trusted_proxies: []", publicAPI, "", ""},

		{noPolicy, upstream + publicHTTP, "", "pass --trusted-proxies none"},
		{noPolicy, upstream + publicHTTP + " --trusted-proxies=none", "", ""},
		{noPolicy, upstream + publicHTTP + " --key=header.X-Team", "", ""},
		{noPolicy, upstream + publicAPI, "", ""},
		{noPolicy, upstream + " --trusted-proxies=0.0.0.0/0", "", "list only your own proxies"},

		{credential, "", "", ""},
		{credential, publicHTTP, "", "anyone who can reach the gateway can use the credential of route r"},
		{credential + "identities: {anonymous: allow}", publicHTTP, "", ""},
		{credential + "identities: {keys: {}, anonymous: deny}", publicHTTP, "", ""},
	} {
		expectStartupError(t, c.text, strings.Fields(c.flags+" --state=off"), strings.Fields(c.variable), c.want)
	}
}

// expectStartupError checks that serve and config check reject the configuration text with problem.
// If that is "", config check must accept it.
func expectStartupError(t *testing.T, text string, flags, env []string, problem string) {
	t.Helper()
	path := writeConfig(t, text)
	check := []string{"config", "check", "--serve-flags=--name=a\n" + strings.Join(flags, "\n"), path}
	commands, want := [][]string{check, append(slices.Clone(check), "--skip-files")}, cli.StatusOK
	if problem != "" {
		commands, want = append(commands, append([]string{"serve", "--config", path}, withFreePorts(flags...)...)), cli.StatusUsage
	}
	for _, args := range commands {
		if r := start(t, env, args...); r.wait() != want || !strings.Contains(r.err.String(), problem) {
			t.Errorf("%q with %q and %q exits with %d: %s; want %d and %q", args, text, env, r.status, r.err, want, problem)
		}
	}
}

// --upstream turns no section of a policy off silently.
func TestUpstreamConflictsWithEachSection(t *testing.T) {
	values := map[string]string{
		"trusted_proxies": "[10.0.0.0/8]",
		"client_header":   "X-Forwarded-For",
		"ipv6_bits":       "56",
		"identities":      "{keys: {}}",
		"limits":          "{user: {key: identity.id, limit: 1/s}}",
		"prices":          "{file: prices.yaml}",
		"webhook":         "{url: 'https://hook.test', secret: {env: SECRET}}",
	}
	for _, section := range policy.Sections() {
		s, err := parseSettings(t, section+": "+values[section], nil, "--upstream=http://127.0.0.1:9")
		if err == nil {
			_, err = settings.PolicyOf(s)
		}
		if !strings.Contains(fmt.Sprint(err), "the configuration has a policy") {
			t.Errorf("%s: got %v, want the conflict with --upstream", section, err)
		}
	}
}

func TestTrustedProxiesOfUpstream(t *testing.T) {
	const variable = "NORIA_GATEWAY_TRUSTED_PROXIES="
	for _, c := range []struct{ text, variable, flags, want string }{
		{flags: "--trusted-proxies=10.0.0.0/8,192.0.2.1 --trusted-proxies=fd00::/8", want: "[10.0.0.0/8 192.0.2.1/32 fd00::/8]"},
		{flags: "--trusted-proxies=none", want: "[]"},
		{flags: "--trusted-proxies=", want: "[]"},
		{variable: variable + "10.0.0.0/8,192.0.2.1", want: "[10.0.0.0/8 192.0.2.1/32]"},
		{variable: variable + "none", want: "[]"},
		{variable: variable + "10.0.0.0/8", flags: "--trusted-proxies=none", want: "[]"},
		{text: "gateway: {trusted_proxies: [10.0.0.0/8]}", want: "[10.0.0.0/8]"},
		{text: "gateway: {trusted_proxies: []}", want: "[]"},
		{text: "gateway: {trusted_proxies: [10.0.0.0/8]}", variable: variable + "192.0.2.1", want: "[192.0.2.1/32]"},
	} {
		s, err := parseSettings(t, c.text, strings.Fields(c.variable), strings.Fields(c.flags+" --upstream=http://127.0.0.1:9 --http=0.0.0.0:0")...)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if p, err := settings.PolicyOf(s); err != nil {
			t.Errorf("%+v: %v", c, err)
		} else if got := fmt.Sprint(p.TrustedProxies); got != c.want {
			t.Errorf("%+v: the proxies are %s", c, got)
		}
	}
}

// A gateway that should use HTTPS_PROXY does not start without it.
func TestUpstreamProxyNeedsVariable(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "")
	t.Setenv("https_proxy", "")
	const unset, setting = "HTTPS_PROXY is not set", "gateway: {upstream_proxy: env}\n"
	path := writeConfig(t, setting+"routes: {r: {upstreams: 'https://127.0.0.1:9'}}")
	for _, c := range []struct {
		variable string
		args     []string
		want     string
	}{
		{"", append([]string{"serve"}, withFreePorts("--config", path)...), unset},
		{"", []string{"config", "check", path}, unset},
		{"", []string{"config", "check", path}, "add --skip-files"},
		{"", []string{"config", "check", "--skip-files", path}, ""},
		{"", []string{"config", "check", writeConfig(t, setting)}, ""},
		{"HTTPS_PROXY=ftp://127.0.0.1:9", []string{"config", "check", path}, "not a valid proxy URL"},
		{"HTTPS_PROXY=http://127.0.0.1:9", []string{"config", "check", "--strict", path}, ""},
	} {
		r := start(t, strings.Fields(c.variable), c.args...)
		if status := r.wait(); (status == cli.StatusOK) != (c.want == "") || !strings.Contains(r.err.String(), c.want) {
			t.Fatalf("%+v: the exit status is %d", c, status)
		}
	}
}

// A reload that would not start a node keeps the previous policy.
func TestReloadRejectsPolicyThatDoesNotFit(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer up.Close()
	limited := "limits: {ip: {key: client.ip, limit: 1/h}}\nroutes: {r: {upstreams: '" + up.URL + "', limits: [ip]}}\n"
	for _, c := range []struct {
		text, flags string
		reloads     map[string]string // the error for each text
	}{
		{"node: {name: a}", "--limit=1/h --upstream=" + up.URL, map[string]string{"identities: {keys: {}}": "the configuration has a policy"}},
		{limited + "trusted_proxies: []", "--http=0.0.0.0:0", map[string]string{
			strings.Replace(limited, "1/h", "9/s", 1):                                    "counts by client address",
			strings.Replace(limited, "[ip]", "[]", 1) + "trusted_proxies: []":            "no route lists limit ip",
			"routes: {r: {upstreams: '" + up.URL + "', headers: {X-Api-Key: a}}}":        "can use the credential",
			strings.Replace(limited, "1/h", "quota 9", 1) + "trusted_proxies: []":        "--state is not set",
			"routes: {r: {upstreams: '" + up.URL + "'}, subrequest: {path: /elsewhere}}": "route subrequest has no upstreams",
		}},
	} {
		path := writeConfig(t, c.text)
		r, ready := serveWithEnv(t, nil, append(strings.Fields(c.flags), "--config", path)...)
		_, port, _ := net.SplitHostPort(ready.HTTP)
		if status, _ := fetch(t, "http://127.0.0.1:"+port); status != http.StatusOK {
			t.Errorf("the first request gets %d", status)
		}
		for text, want := range c.reloads {
			if err := os.Rename(writeConfig(t, text), path); err != nil {
				t.Fatal(err)
			}
			r.signals <- syscall.SIGHUP
			if line := r.waitLine(r.err, want); !strings.Contains(line, "keeping the previous policy") {
				t.Errorf("%s is reported as %s", text, line)
			}
			if status, _ := fetch(t, "http://127.0.0.1:"+port); status != http.StatusTooManyRequests {
				t.Errorf("after a reload of %s, a request gets %d, want the previous limit's 429", text, status)
			}
		}
	}
}
