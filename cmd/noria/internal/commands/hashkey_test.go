package commands

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

const sampleKey = "sk-5d41402abc4b2a76b9719d911017c592"

// hashKey runs config hash-key with stdin.
func hashKey(stdin string, env []string, args ...string) (status int, stdout, stderr string) {
	var out, errs bytes.Buffer
	p := &cli.Process{Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs, Env: cli.Environ(env)}
	status = p.Run(newRoot(p), append([]string{"config", "hash-key"}, args...))
	return status, out.String(), errs.String()
}

// The output equals the golden file, and never shows the key.
func TestHashKey(t *testing.T) {
	var all strings.Builder
	for _, c := range []struct {
		name, stdin string
		env, args   []string
	}{
		{"plain", sampleKey + "\n", nil, nil},
		{"without a line's end", sampleKey, nil, []string{"--id", "alice"}},
		{"from Windows", sampleKey + "\r\n", nil, []string{"--id", "alice", "--tier", "pro", "--org", "acme"}},
		{"JSON", sampleKey, nil, []string{"--id", "alice", "--tier", "pro", "--output", "json"}},
		{"given", "", nil, []string{"--key", sampleKey, "--id", "alice"}},
		{"from the environment", "", []string{"NORIA_KEY_SECRET=" + sampleKey, "NORIA_KEY_ID=alice"}, nil},
		{"quoted", sampleKey, nil, []string{"--id", `Alice: "A" #1`, "--tier", "true", "--org", "42"}},
		{"until a date", sampleKey, nil, []string{"--id", "alice", "--expires", "2099-01-31"}},
		{"until a time", sampleKey, nil, []string{"--id", "alice", "--expires", "2099-01-31T18:00:00+01:00", "--output", "json"}},
		{"for ever", sampleKey, nil, []string{"--id", "alice", "--expires", "never"}},
		{"short", "secret\n", nil, nil},
	} {
		status, out, errs := hashKey(c.stdin, c.env, c.args...)
		if key := strings.TrimSpace(c.stdin); status != cli.StatusOK || strings.Contains(out+errs, sampleKey) ||
			key != "" && strings.Contains(out+errs, key) {
			t.Errorf("%s: exits with %d, %q, %q", c.name, status, out, errs)
		}
		all.WriteString("# " + c.name + "\n" + out + errs)
	}
	clitest.Golden(t, "hash-key.txt", all.String())
}

// Durations become timestamps, and the expiry must be in the future.
func TestHashKeyExpires(t *testing.T) {
	for text, span := range map[string]time.Duration{"90d": 90 * 24 * time.Hour, "2w": 14 * 24 * time.Hour, "36h": 36 * time.Hour} {
		earliest := time.Now().Add(span).Truncate(time.Second)
		_, out, _ := hashKey(sampleKey, nil, "--expires", text)
		_, written, _ := strings.Cut(out, "expires: ")
		if end, err := time.Parse(time.RFC3339, strings.Trim(written, "\"\n")); err != nil || end.Before(earliest) ||
			end.After(time.Now().Add(span)) {
			t.Errorf("--expires %s prints %q, want %s", text, out, earliest)
		}
	}
	for _, text := range []string{"2020-01-01", "0d", "-1h", "d", "90", "99999999d", "Friday"} {
		if status, out, errs := hashKey(sampleKey, nil, "--expires="+text); status != cli.StatusUsage || out != "" ||
			!strings.Contains(errs, "expected an expiry in the future") {
			t.Errorf("--expires %s exits with %d, %q, %q", text, status, out, errs)
		}
	}
}

func TestHashKeyRejectsInvalidKeyWithoutEcho(t *testing.T) {
	for name, stdin := range map[string]string{
		"a space": "secret key", "a space before": " secret", "two lines": "secret\nsecret\n",
		"empty line": "\nsecret", "no ASCII": "secr\u00e9t",
		"a byte": "secret\x00", "long": "secret" + strings.Repeat("k", 600), "endless": strings.Repeat("secret", 1<<20),
	} {
		status, out, errs := hashKey(stdin, nil)
		if status != cli.StatusUsage || out != "" || strings.Contains(errs, "secr") || !strings.Contains(errs, "API key") {
			t.Errorf("%s: exits with %d, %q, %q", name, status, out, errs)
		}
	}
}

func TestHashKeyRejectsArgumentWithoutEcho(t *testing.T) {
	if status, out, errs := hashKey("", nil, "secret"); status != cli.StatusUsage || strings.Contains(out+errs, "secret") {
		t.Errorf("exits with %d, %q, %q", status, out, errs)
	}
}

func TestHashKeyEntriesWorkInKeyFile(t *testing.T) {
	for _, who := range []pki.KeyEntry{
		{ID: "alice", Tier: "pro", Org: "acme"},
		{ID: "42", Tier: "true", Org: "null"},
		{ID: `a: "b" #c`, Tier: "- x", Org: "{y}"},
		{ID: "\u00e9\U0001f680", Tier: "~", Org: "[z"},
		{ID: "*a", Tier: "&b", Org: "!c"},
		{ID: " a ", Tier: "0x10", Org: "1e3"},
	} {
		args := []string{"--id", who.ID, "--tier", who.Tier, "--org", who.Org}
		_, text, _ := hashKey(sampleKey, nil, args...)
		_, data, _ := hashKey(sampleKey, nil, append(args, "--output", "json")...)
		if !json.Valid([]byte(data)) {
			t.Errorf("%q is no JSON", data)
		}
		for _, file := range []string{"keys:\n" + text, "keys:\n  - " + data} {
			path := filepath.Join(t.TempDir(), "keys.yaml")
			if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
				t.Fatal(err)
			}
			f, err := identity.New(identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}})
			if err != nil {
				t.Errorf("%s\n%v", file, err)
				continue
			}
			got, err := f.Caller(&http.Request{Header: http.Header{"X-Api-Key": {sampleKey}}})
			if diff := cmp.Diff(&policy.Caller{ID: who.ID, Tier: who.Tier, Org: who.Org}, got); err != nil || diff != "" {
				t.Errorf("%s\n%v (-want +got):\n%s", file, err, diff)
			}
		}
	}
}

// Entries can be appended to an empty key file. After [], the error explains the fix.
func TestHashKeyAppends(t *testing.T) {
	_, text, _ := hashKey(sampleKey, nil, "--id", "alice")
	for before, want := range map[string]string{
		"": "", "keys:\n": "", "keys: []\n": ":1: entries follow []", "keys: []": ":1: entries follow []",
		"# none\n[] # yet\n\n": ":2: entries follow []",
	} {
		dir := writeTree(t, map[string]string{"keys.yaml": before + text, "noria.yaml": "identities: {keys: {file: keys.yaml}}\n"})
		if status, _, errs := runCLI(t, nil,
			"config", "check", filepath.Join(dir, "noria.yaml")); (status == cli.StatusOK) != (want == "") ||
			!strings.Contains(errs, want) {
			t.Errorf("after %q: config check exits with %d, %q, want %q", before, status, errs, want)
		}
	}
}
