package interop

import (
	"bytes"
	"os"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The task pages that need other software work as they are written. TestTasks in e2e follows them.
func TestTaskPages(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	follow := func(t *testing.T, page string, env ...string) {
		t.Helper()
		args := append(env, "TEST_TIER=all", "go", "test", "..", "-count=1", "-v", "-run", "^TestTasks$/"+page, "-other-software")
		if out := run(t, "env", args...); !bytes.Contains(out, []byte("--- PASS: TestTasks/"+page)) {
			t.Errorf("%s was not followed:\n%s", page, out)
		}
	}
	t.Run("nginx and Caddy", func(t *testing.T) {
		find(t, "nginx")
		find(t, "caddy")
		follow(t, "nginx-and-caddy.md")
	})
	t.Run("Codex", func(t *testing.T) {
		const version = "0.177.3"
		find(t, "npm")
		find(t, "unshare")
		find(t, "ip")
		cache, err := os.UserCacheDir()
		if err != nil {
			t.Fatal(err)
		}
		dir := installIn(t, cache+"/noria-tests", "codex-"+version, nil, func(dir string) {
			runWithin(t, installTimeout,
				"npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", dir, "@openai/codex@"+version)
		})
		run(t, "go", "list", "-deps", "-test", "..", "../../cmd/noria") // downloads modules while there is a network
		// Codex also contacts its vendor, so it gets a network with only loopback.
		follow(t, "coding-agents.md", "PATH="+dir+"/node_modules/.bin:"+os.Getenv("PATH"),
			"unshare", "--net", "--map-root-user", "sh", "-c", `ip link set lo up && exec env "$@"`, "sh")
	})
	t.Run("python", func(t *testing.T) {
		_, dir := findPython(t)
		// The page's pip command finds the pinned SDK, so a new release cannot break the test.
		follow(t, "python.md", "PYTHONPATH="+dir, "PIP_NO_INDEX=1")
	})
}
