package identity_test

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/gateway/identity"
)

// keyConfig returns the Config of a Finder for a new key file with the key "one".
func keyConfig(t *testing.T, l *log) (c identity.Config, path string) {
	t.Helper()
	path = file(t, "keys.yaml", []byte(keysOf("one", "kim")))
	return identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}, Logger: l.logger()}, path
}

// Deleting the last entry revokes its key, whatever is left of the file. A key that is added later works.
func TestLastKeyIsRevoked(t *testing.T) {
	for _, left := range []string{"", "\n", "keys:\n", "keys:\r\n", "\ufeff", "# kim has left\n", "---\n", "keys:\n  # - id: kim\n", "keys: ~\n"} {
		bubble.Test(t, func(t *testing.T) {
			var l log
			c, path := keyConfig(t, &l)
			f := newFinder(t, c)
			run(t, f)
			rewrite(t, path, left, 1)
			time.Sleep(7 * time.Second)
			if knows(t, f, "one") || l.count("has no entries") != 1 {
				t.Errorf("%q: the key is still valid, or the log has %d warnings", left, l.count("has no entries"))
			}
			rewrite(t, path, keysOf("two", "tom"), 2)
			time.Sleep(time.Minute)
			if knows(t, f, "one") || !knows(t, f, "two") {
				t.Errorf("%q: the next key file is not in use", left)
			}
		})
	}
}

// No caller is refused while a program truncates the key file and takes some seconds to write it.
func TestTruncatedKeyFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, path := keyConfig(t, new(log))
		f := newFinder(t, c)
		run(t, f)
		rewrite(t, path, "", 1)
		for i := range 200 {
			if i == 40 {
				rewrite(t, path, keysOf("one", "kim", "two", "tom"), 2)
			}
			if !knows(t, f, "one") {
				t.Fatalf("the key is refused after %d ms", i*100)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// A new policy that finds the key file blank keeps the keys for the same time, however often it is read. The keys of
// another file are not kept.
func TestBlankKeyFileAtReload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, path := keyConfig(t, new(log))
		c.Before = newFinder(t, c)
		elsewhere := c
		elsewhere.Identities.Keys = &policy.Keys{File: file(t, "other.yaml", nil)}
		if knows(t, newFinder(t, elsewhere), "one") {
			t.Error("a key of the previous file is valid")
		}
		rewrite(t, path, "", 1)
		for i, want := range []bool{true, true, true, false, false} {
			if c.Before = newFinder(t, c); knows(t, c.Before, "one") != want {
				t.Errorf("after %d s the key is valid: %t", 2*i, !want)
			}
			time.Sleep(2 * time.Second)
		}
	})
}
