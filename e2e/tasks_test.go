package e2e

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// otherSoftware is set by TestTaskPages in e2e/interop, which finds or installs that software.
var otherSoftware = flag.Bool("other-software", false, "also follow the task pages that need nginx, Caddy, Codex or packages of Python")

// A taskPage lists the software that the reader of a page in docs/tasks needs.
type taskPage struct {
	program string // required in addition to curl
	dir     string // in docs; default: tasks
	interop bool   // the page needs other software
	from    string // heading before which another test follows the page, or ""
	upTo    string // heading from which on the page needs other software, or ""
}

func taskPages() map[string]taskPage {
	return map[string]taskPage{
		"openai-gateway.md":  {program: "openssl"},
		"jwt-tiers.md":       {program: "openssl"},
		"api-keys.md":        {program: "cat", dir: "reference"},
		"support.md":         {program: "grep"},
		"chaos.md":           {program: "cat", from: "## Built-in plans"},
		"budgets.md":         {program: "grep"},
		"coding-agents.md":   {program: "grep", upTo: "## Connect Codex"},
		"flash-sale.md":      {program: "python3"},
		"login.md":           {program: "python3"},
		"python.md":          {program: "python3", interop: true},
		"nginx-and-caddy.md": {program: "nginx", interop: true},
	}
}

// The commands of each task page print what the page shows.
func TestTasks(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	for name, needs := range taskPages() {
		if needs.interop && !*otherSoftware {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(needs.program); err != nil {
				testtier.Missing(t, "%s is not installed; CI has it", needs.program)
			}
			page, err := os.ReadFile(filepath.Join("..", "docs", cmp.Or(needs.dir, "tasks"), name))
			if err != nil {
				t.Fatal(err)
			}
			if needs.upTo != "" && !*otherSoftware {
				page, _, _ = bytes.Cut(page, []byte(needs.upTo))
			}
			_, page, _ = bytes.Cut(page, []byte(needs.from))
			harness.AvoidMidnight()
			followPage(t, string(page))
		})
	}
}

// A backup of three running nodes restores spend, grants and API keys after all disks are lost.
func TestBackupTask(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	page, err := os.ReadFile("../docs/tasks/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	harness.AvoidMidnight()
	followPage(t, string(page))
}

// On the pages about schedulers, a quiet user is served ahead of a backlog that outlasts the user's timeout.
func TestSchedulerTasks(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	for _, name := range []string{"provider-limit.md", "self-hosted-model.md"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			page, err := os.ReadFile(filepath.Join("..", "docs", "tasks", name))
			if err != nil {
				t.Fatal(err)
			}
			followPage(t, string(page))
		})
	}
}

// The page's mock accepts any key, so this test substitutes an upstream that checks it.
func TestTaskSendsUpstreamKey(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		testtier.Missing(t, "openssl is not installed; CI has it")
	}
	page, err := os.ReadFile("../docs/tasks/openai-gateway.md")
	if err != nil {
		t.Fatal(err)
	}
	upstream := httptest.NewServer(demo.New(demo.Config{Key: "sk-test"}))
	defer upstream.Close()
	firstCalls, _, _ := strings.Cut(string(page), "## Issue and revoke")
	if !strings.Contains(firstCalls, "http://127.0.0.1:9009") {
		t.Fatal("the page's policy has another upstream")
	}
	followPage(t, strings.ReplaceAll(firstCalls, "http://127.0.0.1:9009", upstream.URL))
}

// followPage saves a page's files and runs its commands on free ports. It polls the output of
// background jobs, and replaces sleep with retries of the next command.
func followPage(t *testing.T, page string) {
	t.Helper()
	commands, err := transcript.Parse(page)
	if err != nil || len(commands) == 0 {
		t.Fatalf("the page has %d commands: %v", len(commands), err)
	}
	ports := freeTaskPorts(t)
	dir := pageDir(t, page, ports)
	env := []string{"XDG_STATE_HOME=" + dir, "XDG_CONFIG_HOME=" + dir, "XDG_DATA_HOME=" + dir}
	env = append(env, fmt.Sprint("NORIA_FLEET_BASE_PORT=", ports[8080]))
	for name, usual := range map[string]int{"HTTP": 8080, "GRPC": 8081, "ADMIN": 8082, "API": 8083, "GOSSIP": 7946, "PEER": 7947} {
		env = append(env, fmt.Sprintf("NORIA_LISTEN_%s=127.0.0.1:%d", name, ports[usual]))
	}
	term := openTerminal(t, dir, ports, env...)
	defer term.close()
	for i, c := range commands {
		if !strings.HasPrefix(c.Text, "sleep ") {
			expect(t, term, c, i > 0 && strings.HasPrefix(commands[i-1].Text, "sleep "))
		}
	}
}

// expect requires c's result to match the page. With repeat, it retries.
func expect(t *testing.T, term *terminal, c transcript.Command, repeat bool) {
	t.Helper()
	waits := repeat || strings.HasSuffix(c.Text, "&")
	path, status := term.enter(c.Text)
	for deadline := time.Now().Add(harness.Hang); !c.Match(term.read(path)) || status != c.Status; {
		if !waits || time.Now().After(deadline) {
			t.Fatalf("%v: exit status %d, prints\n%s\nwant exit status %d and\n%s",
				c, status, term.read(path), c.Status, strings.Join(c.Output, "\n"))
		}
		time.Sleep(200 * time.Millisecond)
		if repeat {
			path, status = term.enter(c.Text)
		}
	}
}

// pageDir returns a directory with a page's files and bin/noria.
func pageDir(t *testing.T, page string, ports map[int]int) string {
	t.Helper()
	dir := t.TempDir()
	addPrograms(t, dir)
	for name, text := range transcript.Files(page) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(swapPorts(text, ports)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// freeTaskPorts maps the ports of three nodes, the mock (9000 and up) and a proxy (8000) to a range
// between harness.FreeAddr's and the ephemeral ports.
func freeTaskPorts(t *testing.T) map[int]int {
	t.Helper()
	for range 100 {
		base := 30_000 + 50*rand.IntN(55)
		claim, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", base+49)) // keeps other tests out of these 50 ports
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = claim.Close() })
		ports := shiftedPorts(base, 3)
		ports[9000], ports[9009], ports[8000] = base+30, base+39, base+40
		return ports
	}
	t.Fatal("no ports are free")
	return nil
}
