package identity_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

func inUTF16(text string, order binary.AppendByteOrder) []byte {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return b
}

func TestEncodings(t *testing.T) {
	s := newEd("d")
	keys := "keys:\n  - sha256: " + identity.HashKey("secret") + "\n    id: Jörg 🐟\n"
	set := string(jwks(s))
	const mark = "\uFEFF"
	for name, write := range map[string]func(string) []byte{
		"UTF-8":              func(s string) []byte { return []byte(s) },
		"with a mark":        func(s string) []byte { return []byte(mark + s) },
		"CRLF":               func(s string) []byte { return []byte(strings.ReplaceAll(s, "\n", "\r\n")) },
		"mark and CRLF":      func(s string) []byte { return []byte(mark + strings.ReplaceAll(s, "\n", "\r\n")) },
		"UTF-16 of Windows":  func(s string) []byte { return inUTF16(mark+strings.ReplaceAll(s, "\n", "\r\n"), binary.LittleEndian) },
		"UTF-16, big-endian": func(s string) []byte { return inUTF16(mark+s, binary.BigEndian) },
		"no line at its end": func(s string) []byte { return []byte(strings.TrimSpace(s)) },
	} {
		f := newFinder(t, identity.Config{Now: func() time.Time { return noon }, Identities: policy.Identities{
			Keys: &policy.Keys{File: writeTempFile(t, "keys.yaml", write(keys))},
			JWT:  &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", write(set))},
		}})
		if c, err := f.Caller(bearer("secret")); err != nil || c.ID != "Jörg 🐟" {
			t.Errorf("%s: caller is %+v, %v", name, c, err)
		}
		if c, err := f.Caller(bearer(s.token(validClaims(), nil))); err != nil || c.ID != "alice" {
			t.Errorf("%s: caller of a token is %+v, %v", name, c, err)
		}
	}
}

// The working directory is the fallback.
func TestPathsAreRelativeToPolicy(t *testing.T) {
	dir, work := t.TempDir(), t.TempDir()
	t.Chdir(work)
	put := func(path, id string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(keysOf("secret", id)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put(filepath.Join(dir, "beside.yaml"), "beside")
	put(filepath.Join(work, "beside.yaml"), "work")
	put(filepath.Join(work, "work.yaml"), "work")
	for _, c := range []struct{ dir, file, want string }{
		{dir, "beside.yaml", "beside"},
		{dir, "./beside.yaml", "beside"},
		{dir, "work.yaml", "work"},
		{dir, filepath.Join(work, "beside.yaml"), "work"},
		{"", "beside.yaml", "work"},
	} {
		f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{Dir: c.dir, File: c.file}}})
		if got, err := f.Caller(bearer("secret")); err != nil || got.ID != c.want {
			t.Errorf("%s in %q has the caller %+v, %v, want %s", c.file, c.dir, got, err, c.want)
		}
	}
	for _, ids := range []policy.Identities{{Keys: &policy.Keys{Dir: dir, File: "none"}}, {JWT: &policy.JWT{Dir: dir, JWKSFile: "none"}}} {
		if _, err := identity.New(identity.Config{Identities: ids}); err == nil ||
			!strings.Contains(err.Error(), filepath.Join(dir, "none")) {
			t.Errorf("a missing file: %v, want an error with its path", err)
		}
	}
}
