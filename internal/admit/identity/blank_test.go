package identity_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

// A key file that turns blank may be mid-rewrite, so its keys stay valid for a grace period.
// Config.Before is the Finder (authenticator) that a policy reload replaces.

// keyConfig writes a key file with the key "one".
func keyConfig(t *testing.T, l *logBuffer) (c identity.Config, path string) {
	t.Helper()
	path = writeTempFile(t, "keys.yaml", []byte(keysOf("one", "kim")))
	return identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}, Logger: l.logger()}, path
}

func TestLastKeyIsRevoked(t *testing.T) {
	for _, left := range []string{
		"", "\n", "keys:\n", "keys:\r\n", "\ufeff", "# kim has left\n", "---\n", "keys:\n  # - id: kim\n", "keys: ~\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			var l logBuffer
			c, path := keyConfig(t, &l)
			f := newFinder(t, c)
			run(t, f)
			rewrite(t, path, left, 1)
			time.Sleep(7 * time.Second)
			if authenticates(t, f, "one") || l.count("has no entries") != 1 {
				t.Errorf("%q: the key is still valid, or the log has %d warnings", left, l.count("has no entries"))
			}
			rewrite(t, path, keysOf("two", "tom"), 2)
			time.Sleep(time.Minute)
			if authenticates(t, f, "one") || !authenticates(t, f, "two") {
				t.Errorf("%q: the next key file is not in use", left)
			}
		})
	}
}

// No caller is rejected while the file is truncated and rewritten.
func TestTruncatedKeyFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, path := keyConfig(t, new(logBuffer))
		f := newFinder(t, c)
		run(t, f)
		rewrite(t, path, "", 1)
		for i := range 200 {
			if i == 40 {
				rewrite(t, path, keysOf("one", "kim", "two", "tom"), 2)
			}
			if !authenticates(t, f, "one") {
				t.Fatalf("the key is rejected after %d ms", i*100)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// Policy reloads neither extend the grace period nor apply it to another file.
func TestBlankKeyFileAtReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, path := keyConfig(t, new(logBuffer))
		c.Before = newFinder(t, c)
		elsewhere := c
		elsewhere.Identities.Keys = &policy.Keys{File: writeTempFile(t, "other.yaml", nil)}
		if authenticates(t, newFinder(t, elsewhere), "one") {
			t.Error("a key of the previous file is valid")
		}
		rewrite(t, path, "", 1)
		for i, want := range []bool{true, true, true, false, false} {
			if c.Before = newFinder(t, c); authenticates(t, c.Before, "one") != want {
				t.Errorf("after %d s the key is valid: %t", 2*i, !want)
			}
			time.Sleep(2 * time.Second)
		}
	})
}
