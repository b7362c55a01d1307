package interop

import (
	"bytes"
	"testing"
)

// The task pages that need other software work as they are written. TestTasks in e2e follows them.
func TestTaskPages(t *testing.T) {
	t.Parallel()
	follow := func(t *testing.T, page string, env ...string) {
		t.Helper()
		args := append(env, "go", "test", "..", "-count=1", "-v", "-run", "^TestTasks$/"+page, "-other-software")
		if out := run(t, "env", args...); !bytes.Contains(out, []byte("--- PASS: TestTasks/"+page)) {
			t.Errorf("%s was not followed:\n%s", page, out)
		}
	}
	t.Run("nginx and Caddy", func(t *testing.T) {
		find(t, "nginx")
		find(t, "caddy")
		follow(t, "nginx-and-caddy.md")
	})
	t.Run("python", func(t *testing.T) {
		_, folder := findPython(t)
		follow(t, "python.md", "PYTHONPATH="+folder)
	})
}
