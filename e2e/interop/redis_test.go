package interop

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// redisToken is the token that the clients send as their password.
const redisToken = "0123456789abcdef"

// Programs that use redis-cell, or a library with a script, can keep their client and use the
// address of a node instead. The manual names exactly the versions that run here.
func TestRedisClients(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("login "+redisToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	first := harness.Serve(t, "a", nil, nil)
	first.WaitReady()
	node := harness.Serve(t, "b", []string{first.Addr.Gossip}, nil, "--redis", "127.0.0.1:0", "--api-token-file", tokens)
	node.WaitReady()
	addr := node.Addr.Redis
	for name, client := range map[string]struct {
		send    func(t *testing.T) []byte
		library []int             // whether each of four requests was allowed
		name    string            // of the library whose versions the client runs
		unusual map[string]string // the responses of each version, which are those of Redis
	}{
		"go": {func(t *testing.T) []byte {
			return run(t, build(t, "redis", "."), addr, redisToken)
		}, []int{1, 1, 1, 0}, "redis_rate", map[string]string{
			"look": "0 10 -1ns", "some": "10 0 -1ns", "aboveBurst": "0 0 16m30s", "negative": "-1 11 -1ns", "none": "0 0 1m0s",
			"gigabytes": "900000000 4100000000 -1ns", "longKey": "1 9 -1ns",
		}},
		"node": {func(t *testing.T) []byte {
			n := findNode(t)
			return run(t, n.program, "redis.cjs", n.dir, addr, redisToken)
		}, []int{1, 1, 1, 0}, "rate-limiter-flexible", map[string]string{
			"penalty": "10 x11", "reward": "4 5 x6", "delete": "true 1", "waits": "true", "blocks": "1 x2 x3 x4 x0", "none": "x1 x2",
			"gigabytes": "4000000000 5000000000 x5000000001", "fractions": "1 x2", "longKey": "5 x6",
		}},
		"python": {func(t *testing.T) []byte {
			program, pkgDir := findPython(t)
			return run(t, program, "askredis.py", pkgDir, addr, redisToken)
		}, []int{1, 1, 1, 0}, "", nil},
		"java": {func(t *testing.T) []byte {
			jars := findJava(t)
			return run(t, "java", "-cp", filepath.Join(jars, "*"), "AskRedis.java", addr, redisToken, jars)
		}, []int{1, 0, 0, 0}, "Spring Cloud Gateway", map[string]string{"none": "0 0", "large": "1 1 0", "longKey": "1 1 0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			type outcome struct {
				Throttle [][]int
				Library  []int
				Versions map[string]map[string]string
			}
			var got outcome
			if out := client.send(t); json.Unmarshal(out, &got) != nil {
				t.Fatalf("printed %q", out)
			}
			want := outcome{[][]int{{0, 3, 2}, {0, 3, 1}, {0, 3, 0}, {1, 3, 0}}, client.library, map[string]map[string]string{}}
			for _, version := range documentedVersions(t, client.name) {
				want.Versions[version] = client.unusual
			}
			if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("the outcome differs (-want +got):\n%s", diff)
			}
		})
	}
}

// documentedVersions returns the versions in a library's row of docs/reference/redis.md. It returns none for "".
func documentedVersions(t *testing.T, library string) []string {
	t.Helper()
	if library == "" {
		return nil
	}
	page, err := os.ReadFile("../../docs/reference/redis.md")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile(`(?m)^\| ` + library + ` \(.*`).Find(page)
	return regexp.MustCompile(`\d+\.\d+\.\d+`).FindAllString(string(row), -1)
}

// findJava downloads pom.xml's jars if needed, or skips the test without Java and Maven.
func findJava(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"java", "mvn"} {
		if _, err := exec.LookPath(name); err != nil {
			testtier.Missing(t, "%s is not installed: install a JDK and Maven to test clients of Redis in Java; CI has them", name)
		}
	}
	const list = "pom.xml"
	pkgDir := install(t, "jars", []string{list}, func(pkgDir string) {
		runWithin(t, installTimeout, "mvn", "--batch-mode", "--quiet", "--file", filepath.Join(pkgDir, list),
			"dependency:copy-dependencies", "dependency:copy", "-DoutputDirectory="+filepath.Join(pkgDir, "jars"))
	})
	return filepath.Join(pkgDir, "jars")
}
