package commands

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

const ignoredPolicyAdvisory = "--upstream replaces the whole policy"

// --upstream ignores no policy section silently. It is an advisory, so that --strict still passes.
func TestConfigCheckReportsPolicyIgnoredByUpstream(t *testing.T) {
	check := func(text, flags string, isIgnored bool) {
		t.Helper()
		status, out, errs := runCLI(t, nil, "config", "check", "--skip-files", "--serve-flags="+flags, writeConfig(t, text))
		if status != cli.StatusOK || strings.Contains(out, ignoredPolicyAdvisory) != isIgnored {
			t.Errorf("%q with %q: config check exits with %d, %q, %q, want 0, and the advisory: %t",
				text, flags, status, out, errs, isIgnored)
		}
	}
	const upstream = "http://127.0.0.1:9"
	values := map[string]string{
		"trusted_proxies": "[10.0.0.0/8]",
		"client_header":   "X-Forwarded-For",
		"ipv6_bits":       "56",
		"identities":      "{keys: {}, anonymous: deny}",
		"limits":          "{user: {key: identity.id, limit: 1/s}}",
		"prices":          "{file: prices.yaml}",
		"webhook":         "{url: 'https://hook.test', secret: {env: SECRET}}",
	}
	for _, section := range policy.Sections() {
		text := section + ": " + values[section] + "\n"
		check(text, "--upstream="+upstream, true)
		check(text+"gateway: {upstream: '"+upstream+"'}\n", "", true)
		check(text, "", false)
	}
	check("node: {name: a}\n", "--upstream="+upstream, false)

	path := writeConfig(t, "ipv6_bits: 56\ngateway: {upstream: '"+upstream+"'}\n")
	if status, out, errs := runCLI(t, nil, "config", "check", "--strict", path); status != cli.StatusOK {
		t.Errorf("config check --strict exits with %d, %q, %q, want 0", status, out, errs)
	}
}

// A node logs the advisory at startup and when a reload adds a policy, and keeps serving.
func TestServeReportsPolicyIgnoredByUpstream(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	const ignored, settingsOnly = "identities: {keys: {}, anonymous: deny}\n", "node: {name: a}\n"
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer up.Close()

	r, ready := serveNode(t, "--config", writeConfig(t, ignored), "--upstream", up.URL)
	r.waitLine(r.err, ignoredPolicyAdvisory)
	if status, _ := fetch(t, "http://"+ready.HTTP+"/"); status != http.StatusOK {
		t.Errorf("a request gets %d, want 200", status)
	}

	path := writeConfig(t, settingsOnly)
	r, _ = serveNode(t, "--config", path, "--upstream", up.URL)
	if strings.Contains(r.err.String(), ignoredPolicyAdvisory) {
		t.Error("a file without a policy gets the advisory")
	}
	if err := os.WriteFile(path, []byte(settingsOnly+ignored), 0o600); err != nil {
		t.Fatal(err)
	}
	r.signals <- syscall.SIGHUP
	r.waitLine(r.err, ignoredPolicyAdvisory)
}
