package commands

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy"
)

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "noria.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSamplePolicyIsValid(t *testing.T) {
	_, out, _ := runCLI(t, nil, "config", "sample")
	path := writeConfig(t, out)
	status, out, errs := runCLI(t, nil, "config", "check", path)
	if status != cli.StatusOK || !strings.Contains(out, "4 limits, 2 routes, 0 settings; policy hash ") {
		t.Errorf("config check exits with %d, %q, %q", status, out, errs)
	}
	s, err := parseSettings(t, string(fleet.SamplePolicy), []string{"NORIA_LIMITS_USER_TIERS_PRO=900/m"})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"/v1/chat/completions": "chat openai", "/v1/messages": "messages anthropic"} {
		r := s.Policy.Route("127.0.0.1:8080", "POST", path)
		if r == nil || r.Name+" "+r.Kind.String() != want || len(r.Limits) != 4 || r.Upstreams[0].Hostname() != "127.0.0.1" {
			t.Errorf("the route of %s is %+v, want %s with four limits and an upstream on this machine", path, r, want)
		} else if !r.LLM.AdaptsToQuotas() {
			t.Errorf("route %s lets concurrent calls exceed the token quota", r.Name)
		}
	}
}

// A file may mix settings and policy, and errors in both are reported together.
func TestPolicyInFile(t *testing.T) {
	const text = "node: {name: a}\nlimits:\n  a: {limit: 1/s}\nroutes:\n  r: {limits: a}\n"
	s, err := parseSettings(t, text, nil)
	if err != nil || s.Policy == nil || len(s.Policy.Routes) != 1 || s.Name != "a" {
		t.Errorf("settings are %+v, %v", s, err)
	}
	if s, err := parseSettings(t, "node: {name: a}\n", nil); err != nil || s.Policy != nil {
		t.Errorf("without a policy it is %+v, %v", s.Policy, err)
	}
	_, err = parseSettings(t, "node: {nam: a}\nlimits:\n  a: {limit: 1}\nlimts: {}\n", nil)
	if err == nil || !strings.Contains(err.Error(), "noria.yaml:4:1: unknown section limts, did you mean limits?") {
		t.Errorf("a wrong section gives %v", err)
	}
	_, err = parseSettings(t, "node: {nam: a}\nlimits:\n  a: {limit: 1}\n", []string{"NORIA_LIMITS_B_LIMIT=1/s", "NORIA_CLIENT_NODE=x"})
	for _, want := range []string{"noria.yaml:1:13: unknown field node.nam", "noria.yaml:3:14: limits.a.limit", "NORIA_LIMITS_B_LIMIT: "} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a wrong file gives\n%v\nwant also %s", err, want)
		}
	}
	status, _, errs := runCLI(t, nil, "config", "check", writeConfig(t, "node: {nam: a}\nlimits:\n  a: {limit: 1}\n"))
	if status != cli.StatusUsage || strings.Count(errs, "\n") != 2 {
		t.Errorf("config check exits with %d, %q, want %d and two errors", status, errs, cli.StatusUsage)
	}
}

func TestSchemaHasSections(t *testing.T) {
	b, err := os.ReadFile("../../../../docs/reference/noria.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var schema struct{ Properties map[string]any }
	if err := json.Unmarshal(b, &schema); err != nil {
		t.Fatal(err)
	}
	want := map[string]bool{}
	for _, f := range allFields() {
		section, _, _ := strings.Cut(f.Field, ".")
		want[section] = true
	}
	if got, want := slices.Sorted(maps.Keys(schema.Properties)), slices.Sorted(maps.Keys(want)); !slices.Equal(got, want) {
		t.Errorf("the schema has the sections %q, want %q", got, want)
	}
}

func TestEnvVariablesAreUnique(t *testing.T) {
	seen := map[string]string{}
	for _, f := range allFields() {
		if other := seen[f.Env]; other != "" {
			t.Errorf("%s and %s have the same variable %s", f.Field, other, f.Env)
		}
		seen[f.Env] = f.Field
	}
}

func TestCommandVariablesAreNotPolicyTypos(t *testing.T) {
	env := map[string]string{}
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if name := cli.Annotation(f, cli.InEnv); name != "" {
				env[name] = "x"
			}
		})
	}
	if _, err := policy.Parse("sample.yaml", fleet.SamplePolicy, env, settings.Variables()...); err != nil || len(env) < 50 {
		t.Errorf("with %d variables of commands: %v", len(env), err)
	}
}
