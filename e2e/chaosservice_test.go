package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// buildShop builds the embedding guide's service in dir, with the main function of the chaos guide.
// edits are pairs of old and new source text.
func buildShop(t *testing.T, dir, page string, edits ...string) {
	t.Helper()
	service, err := os.ReadFile("../transport/noria/example_service_test.go")
	if err != nil {
		t.Fatal(err)
	}
	source := strings.NewReplacer("package noria_test", "package main", `"os"`, `"os"; "os/signal"; "syscall"`).Replace(string(service))
	source += regexp.MustCompile("func main[^`]*").FindString(page)
	source = strings.NewReplacer(edits...).Replace(source)
	path := filepath.Join(dir, "main.go")
	if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", filepath.Join(dir, "shop"),
		path).CombinedOutput(); err != nil {
		t.Fatalf("build the service: %v\n%s", err, out)
	}
}

// The chaos guide's command passes for the embedding guide's service. It fails if the replicas do
// not share their limits, and says why if the URL or the command is wrong.
func TestChaosService(t *testing.T) {
	testtier.Long(t)
	page, err := os.ReadFile("../docs/tasks/chaos.md")
	if err != nil {
		t.Fatal(err)
	}
	section, _, _ := strings.Cut(string(page), "\n## Built-in plans")
	commands, err := transcript.Parse(section)
	if err != nil || len(commands) != 1 {
		t.Fatalf("the section has %d commands, want 1: %v", len(commands), err)
	}
	dir := t.TempDir()
	addPrograms(t, dir)
	buildShop(t, dir, section, "errors.Is(err, noria.ErrStopped)", `errors.Is(err, noria.ErrStopped) && os.Getenv("IGNORE_STOP") == ""`,
		"return fleet.Err()", `if os.Getenv("IGNORE_STOP") != "" { return <-served }; return fleet.Err()`)
	term := openTerminal(t, dir, freeTaskPorts(t), "XDG_STATE_HOME="+dir)
	defer term.close()
	expect(t, term, commands[0], false)

	gateway := regexp.MustCompile("`(noria serve .*)`").FindStringSubmatch(section)[1]
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer upstream.Close()
	policy := "limits: {client: {key: client.ip, limit: 10/m}}\nroutes: {api: {upstreams: [" + upstream.URL + "], limits: [client]}}\n"
	if err := os.WriteFile(filepath.Join(dir, "noria.yaml"), []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	service := commands[0].Text
	commands[0].Text = "noria chaos --exec '" + gateway + "' --url 'http://127.0.0.1:{port}/' --limit 10/m"
	expect(t, term, commands[0], false)

	const short = "nodes: 3\nrate: 100\nduration: 3s\n"
	if err := os.WriteFile(filepath.Join(dir, "short.yaml"), []byte(short), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		old, planted, want string
		status             int
	}{
		{"127.0.0.1:7946", "{gossip}", "Limit violated: limit without faults", 1},
		{"127.0.0.1:7946", "{seeds}", "name is taken by a live node", 3},                                  // they have one name
		{"127.0.0.1:7946", "{seeds} IGNORE_STOP=true", "Guarantee violated: contact between replicas", 1}, // and fail open
		{"--limit 10/m", "--limit 20/m", "Limit violated: false rejections", 1},
		{"/orders", "/typo", "HTTP 404 Not Found", 1},
		{"/orders'", "/typo' --admitted-status 404", "All guarantees held", 0},
		{"/orders'", "/typo' --admitted-status 401", "HTTP 404 Not Found", 1},
		{"./shop", "./typo", "exited before it was ready", 3},
	} {
		path, status := term.enter(strings.Replace(service, c.old, c.planted, 1) + " --plan short.yaml")
		if out := term.read(path); status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("with %s for %s: exit status %d, want %d and %q:\n%s", c.planted, c.old, status, c.status, c.want, out)
		}
	}
}

// A replica that exits without Fleet.Close is reported, even if no token is lost, and one that calls
// it is not. This also ties the checker to the wording and level of package peer's warning.
func TestChaosFindsMissingClose(t *testing.T) {
	testtier.Long(t)
	page, err := os.ReadFile("../docs/tasks/chaos.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	buildShop(t, dir, string(page), "defer fleet.Close()", `if os.Getenv("CLOSE") == "true" { defer fleet.Close() }`,
		`Label:`, `Name: os.Getenv("NAME"), Label:`)
	plan := filepath.Join(dir, "plan.yaml")
	if err := os.WriteFile(plan, []byte("nodes: 3\nrate: 20\nduration: 3s\nsteps: [{at: 1s, do: leave, node: b}]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, closes := range []bool{true, false} {
		command := fmt.Sprintf("CLOSE=%v NAME={name} PORT={port} SEEDS={seeds} %s/shop", closes, dir)
		r := harness.Run(t, nil, "chaos", "--plan", plan, "--exec", command, "--url", "http://127.0.0.1:{port}/orders", "--limit", "10/m")
		isReported := r.Status == 1 && strings.Contains(r.Stdout, "b exited without Fleet.Close")
		if r.Status > 1 || isReported == closes {
			t.Errorf("with Close: %v, exit status %d:\n%s%s", closes, r.Status, r.Stdout, r.Stderr)
		}
	}
}
