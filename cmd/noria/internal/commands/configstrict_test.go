package commands

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

func TestStrictConfigCheckFailsOnWarnings(t *testing.T) {
	const route = "routes: {r: {upstreams: 'http://127.0.0.1:9', headers: {Authorization: Bearer a}, limits: %s}}\n"
	for text, want := range map[string]int{
		fmt.Sprintf(route, "[]") + "identities: {anonymous: allow}":                       cli.StatusOK,
		fmt.Sprintf(route, "[]"):                                                          cli.StatusFailed,
		fmt.Sprintf(route, "[l]") + `limits: {l: {limit: 1/s, when: 'method == "post"'}}`: cli.StatusUsage,
	} {
		status, out, errs := runCLI(t, nil, "config", "check", "--strict", writeConfig(t, text))
		if status != want || strings.Contains(out, "can use the credential") != (want == cli.StatusFailed) {
			t.Errorf("%s: config check exits with %d, %q, %q, want %d", text, status, out, errs, want)
		}
	}
}

func TestConfigCheckAppliesServeFlags(t *testing.T) {
	path := writeConfig(t, "listen: {api: '0.0.0.0:8083'}\nroutes: {r: {upstreams: ['http://127.0.0.1:9']}}\n")
	for _, c := range []struct{ flags, insecure, problem string }{
		{"--name=a", "false", "unprotected ports"},
		{"--name=a", "true", ""},
		{"--api\n127.0.0.1:0\n--config=noria.yaml\n", "false", ""},
		{"--upstream=http://127.0.0.1:9", "true", "the configuration has a policy"},
		{"--no-such-flag=a", "true", "noria serve --help"},
		{"stray", "true", "stray"},
	} {
		status, _, errs := runCLI(t, []string{"NORIA_NODE_INSECURE=" + c.insecure}, "config", "check", "--serve-flags="+c.flags, path)
		if (status == cli.StatusOK) != (c.problem == "") || !strings.Contains(errs, c.problem) {
			t.Errorf("%+v: config check exits with %d: %s", c, status, errs)
		}
	}
}
