package settings

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/internal/policy/strict"
)

func TestFile(t *testing.T) {
	got, err := parseSettings(t, `# a comment
cluster:
  join:
    - 10.0.0.1:7946
    - "10.0.0.2:7946, 10.0.0.3:7946"
  label: prod   # another
listen: # nothing here
gateway: {upstream: "http://127.0.0.1:9000", limit: quota 10 per day}
node:
  max_keys: 1_000
`, nil)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"}; !slices.Equal(got.Join, want) {
		t.Errorf("join is %q, want %q", got.Join, want)
	}
	u := &url.URL{Scheme: "http", Host: "127.0.0.1:9000"}
	if got.Label != "prod" || got.MaxKeys != 1000 || got.Gateway.Upstream.String() != u.String() || got.Gateway.limit.Burst != 10 {
		t.Errorf("settings are %+v", got)
	}
}

// All errors are reported together, with positions and hints.
func TestBadFile(t *testing.T) {
	for _, c := range []struct {
		name, text string
		want       []string
	}{
		{"field", "listen:\n  apy: 127.0.0.1:1\n", []string{"noria.yaml:2:8: unknown field listen.apy, did you mean listen.api?"}},
		{"section", "lisen:\n  api: 127.0.0.1:1\n", []string{"noria.yaml:2:8: unknown field lisen.api, did you mean listen.api?"}},
		{"value", "listen:\n  api: here\n", []string{`noria.yaml:2:8: listen.api is "here": expected HOST:PORT`}},
		{"two", "listen:\n  api: here\n  grcp: :1\n", []string{"noria.yaml:2:8", "noria.yaml:3:9", "listen.grpc"}},
		{"list", "listen:\n  api: [a:1, b:2]\n", []string{"noria.yaml:2:", "listen.api is a list, expected one value"}},
		{"mapping", "listen:\n  api:\n    port: 1\n", []string{"noria.yaml:3:", "listen.api is a mapping, expected one value"}},
		{"no value", "listen:\n  api:\n", []string{"noria.yaml:2:3: listen.api has no value"}},
		{"top", "api: 127.0.0.1:1\n", []string{"noria.yaml:1:6: section api", "expected a mapping"}},
		{"no mapping", "- a\n", []string{"noria.yaml:1:1: the file is a list, expected a mapping"}},
		{"scalar", "hello\n", []string{`noria.yaml:1:1: the file is "hello", expected a mapping`}},
		{"twice", "node:\n  name: a\n  name: b\n", []string{"noria.yaml:3:3", "name"}},
		{"section twice", "node:\n  name: a\nnode:\n  max_keys: 1\n", []string{"noria.yaml:3:1", "node"}},
		{"two documents", "node:\n  name: a\n---\nnode:\n  name: b\n", []string{"noria.yaml:4:", "a second document"}},
		{"anchor", "node:\n  name: &a b\n", []string{"noria.yaml:2:", "anchor"}},
		{"merge", "node:\n  <<: {name: a}\n", []string{"noria.yaml:2:"}},
		{"tag", "node:\n  name: !!str a\n", []string{"noria.yaml:2:", "tag"}},
		{"syntax", "node:\n  name: [a\n", []string{"noria.yaml:"}},
		{"tab", "node:\n\tname: a\n", []string{"noria.yaml:2:"}},
		{"deep", strings.Repeat("[\n", 1000), []string{"noria.yaml:101:1: brackets are nested more than 100 deep"}},
		{"wide", "node:\n  name: " + strings.Repeat("x", 5000) + "\n", []string{"noria.yaml:2:4097: line is longer than 4096 bytes"}},
		{"number for a name", "5:\n  name: a\n", []string{"noria.yaml:1:1", `"5" is not a valid name`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := parseSettings(t, c.text, nil)
			if err == nil {
				t.Fatalf("%q is accepted", c.text)
			}
			rest := err.Error()
			for _, w := range c.want {
				var ok bool
				if _, rest, ok = strings.Cut(rest, w); !ok {
					t.Fatalf("%q gives\n%v\nwant %q", c.text, err, c.want)
				}
			}
		})
	}
}

// The file may later be used without the flag.
func TestOverriddenValueIsValidated(t *testing.T) {
	if _, err := parseSettings(t, "listen:\n  api: here\n", nil, "--api", "127.0.0.1:1"); err == nil {
		t.Error("a wrong field is accepted because a flag overrides it")
	}
}

func TestOversizedFileIsRejected(t *testing.T) {
	path := filepath.Join(t.TempDir(), "huge.yaml")
	if err := os.WriteFile(path, make([]byte, strict.MaxText+1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadFile(path); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("readFile: %v, want that it is too large", err)
	}
}

// Errors name the file, and parsing is repeatable.
func FuzzFile(f *testing.F) {
	for _, seed := range []string{
		"node:\n  name: a\n", "cluster:\n  join: [a:1, b:2]\n", "a: &x\n  b: *x\n", "listen: {api: :0}\n", "--- |\n x\n", "? a\n: b\n",
		"node:\n  max_keys: 0x10\n", "{", "- - -", "node:\n  name: >\n    a\n    b\n", "%YAML 1.2\n---\n", "<<: a", "!!x y", "\"\\x", ": :",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s Settings
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		Add(flags, &s)
		n, err := FromFile(flags, "noria.yaml", b, nil)
		if err != nil {
			if !strings.HasPrefix(err.Error(), "noria.yaml:") {
				t.Errorf("error %q does not name the file", err)
			}
			return
		}
		if again, err := FromFile(flags, "noria.yaml", b, nil); err != nil || len(again.Settings) != len(n.Settings) {
			t.Errorf("read again: %d fields, %v, want %d", len(again.Settings), err, len(n.Settings))
		}
	})
}
