package policy

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy/strict"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// golden compares got with the content of the file at path.
func golden(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; go test -update writes it", err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got, -update rewrites it):\n%s", path, diff)
	}
}

func testdata(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func mustParse(t testing.TB, text string, env map[string]string) *Policy {
	t.Helper()
	p, err := Parse("noria.yaml", []byte(text), env)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// parseFragment is mustParse for text that tests one part of a policy. Its guards need not apply to any request.
func parseFragment(t testing.TB, text string, env map[string]string) *Policy {
	t.Helper()
	root, err := strict.Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	all := build(strict.Files{{Name: "noria.yaml"}}, root, env, nil)
	if err := all.joinErrors(); err != nil {
		t.Fatal(err)
	}
	all.resolveAnonymous()
	return all.finish()
}

// findings returns the errors of a policy, or else its warnings, which begin with "warning: ".
func findings(text string) (all []string) {
	p, err := Parse("f", []byte(text), nil)
	if err != nil {
		return strings.Split(err.Error(), "\n")
	}
	for _, warning := range p.Warnings() {
		all = append(all, "warning: "+warning)
	}
	return all
}

// wantFinding checks that text has one finding, which matches the regular expression want, or none if
// want is "". It is an error unless want begins with "warning: ".
func wantFinding(t *testing.T, text, want string) {
	t.Helper()
	got, pattern := findings(text), strings.Replace(want, "warning: ", "", 1)
	if len(got) != min(len(want), 1) ||
		want != "" && (!regexp.MustCompile(pattern).MatchString(got[0]) || strings.HasPrefix(got[0], "warning: ") != (pattern != want)) {
		t.Errorf("%s\ngot %q, want %q", text, got, want)
	}
}
