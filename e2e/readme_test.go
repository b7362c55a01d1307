package e2e

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The requests of the README's quick start print what it shows, against the cluster of make run.
func TestREADME(t *testing.T) {
	testtier.Process(t)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	commands, err := transcript.Parse(readmeSection(t, readmeQuickStart))
	if err != nil || len(commands) == 0 {
		t.Fatalf("the quick start has %d commands: %v", len(commands), err)
	}
	requireCurl(t)
	runTranscript(t, root, "README.md", append([]transcript.Command{{Text: "make run"}}, commands...))
}

func TestREADMEGateway(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	requireCurl(t)
	followPage(t, readmeSection(t, readmeGateway))
}

func TestREADMEChaos(t *testing.T) {
	testtier.Process(t)
	commands, err := transcript.Parse(readmeSection(t, readmeChaos))
	if err != nil || len(commands) == 0 {
		t.Fatalf("the section has %d commands: %v", len(commands), err)
	}
	dir := t.TempDir()
	addPrograms(t, dir)
	term := openTerminal(t, dir, nil) // noria chaos picks its own ports
	defer term.close()
	for _, c := range commands {
		expect(t, term, c, false)
	}
}

// Headings of the README sections whose commands the tests run.
const (
	readmeQuickStart = "Quick start"
	readmeGateway    = "Run an API gateway"
	readmeChaos      = "Run a chaos test"
)

// readmeSection returns the text under a heading, or "". It fails t if any transcript is untested.
func readmeSection(t *testing.T, heading string) (text string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for section := range strings.SplitSeq(string(page), "\n## ") {
		title, body, _ := strings.Cut(section, "\n")
		if title == heading {
			text = body
		}
		if strings.Contains(body, "```console") && !slices.Contains([]string{readmeQuickStart, readmeGateway, readmeChaos}, title) {
			t.Errorf("README.md: no test runs the commands under %q", title)
		}
	}
	return text
}

// The commands in the manual print what its pages show.
func TestPages(t *testing.T) {
	testtier.Long(t)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	requireCurl(t)
	all, err := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	played := 0
	for _, path := range all {
		name := filepath.Base(path)
		if _, ok := taskPages()[name]; ok || name == "backup.md" || name == "kubernetes.md" ||
			name == "provider-limit.md" || name == "self-hosted-model.md" {
			continue // see TestTasks, TestBackupTask, TestSchedulerTasks, and TestKubernetesPage in cmd/noria/deploy/check
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		commands, err := transcript.Parse(string(text))
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if len(commands) == 0 {
			continue
		}
		played++
		t.Run(name, func(t *testing.T) { runTranscript(t, root, name, commands) })
	}
	if played < 5 {
		t.Errorf("%d pages have commands, want those for operators and newcomers", played)
	}
}

// runTranscript runs a page's commands against a cluster, translating between default and actual ports.
func runTranscript(t *testing.T, root, page string, commands []transcript.Command) {
	t.Helper()
	harness.AvoidMidnight()
	dir := checkout(t, root)
	var f *demoFleet
	for _, c := range commands {
		if startsFleet(c.Text) {
			if f != nil {
				f.Stop()
			}
			f = startFleet(t, nodeCountOf(c.Text), extraFlagsOf(c.Text, dir)...)
			got := strings.ReplaceAll(f.normalize(f.Log.String()), dir+"/", "")
			if strings.HasPrefix(c.Text, "noria ") {
				got = strings.ReplaceAll(got, "bin/noria", "noria") // the program names itself as it was called
			}
			if !c.Match(got) {
				t.Errorf("%s, %v: prints\n%s\nwant\n%s", page, c, got, strings.Join(c.Output, "\n"))
			}
			continue
		}
		if f == nil {
			f = startFleet(t, 3)
		}
		out, status := f.shell(t, dir, c.Text)
		if got := f.normalize(out); !c.Match(got) || status != c.Status {
			t.Errorf("%s, %v: exit status %d, prints\n%s\nwant exit status %d and\n%s",
				page, c, status, got, c.Status, strings.Join(c.Output, "\n"))
		}
	}
	if f != nil {
		f.Stop()
	}
}

// checkout mimics a fresh, writable clone with the binary in bin.
func checkout(t *testing.T, root string) string {
	t.Helper()
	dir := t.TempDir()
	// Link only these, so that a developer's leftover files are neither read nor overwritten.
	for _, name := range []string{
		"bucket", "cluster", "cmd", "docs", "e2e", "internal", "ring", "transport", "Makefile", "README.md", "go.mod", "go.sum",
	} {
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	addPrograms(t, dir)
	return dir
}

// addPrograms adds bin/noria and .curlrc to dir.
func addPrograms(t *testing.T, dir string) {
	t.Helper()
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(harness.Build(t), filepath.Join(dir, "bin", "noria")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, ".curlrc"), []byte("no-progress-meter\n"), 0o644); err != nil {
		t.Fatal(err) // as at a terminal
	}
}

func startsFleet(command string) bool {
	return regexp.MustCompile(`^(make run|(\S*/)?noria fleet|go run \S+ fleet)\b`).MatchString(command)
}

func nodeCountOf(command string) int {
	if m := regexp.MustCompile(`--nodes[ =](\d+)`).FindStringSubmatch(command); m != nil {
		if n, err := strconv.Atoi(m[1]); err == nil {
			return n
		}
	}
	return 3
}

func extraFlagsOf(command, dir string) []string {
	if m := regexp.MustCompile(`--secure[ =](\S+)`).FindStringSubmatch(command); m != nil {
		return []string{"--secure", filepath.Join(dir, m[1])}
	}
	if strings.HasPrefix(command, "make run") || strings.Contains(command, "--demo") {
		return []string{"--demo"}
	}
	return nil
}

// A demoFleet is a running "noria fleet", with its ports shifted so that 8080 becomes base.
type demoFleet struct {
	*harness.Process
	base  int
	ports map[int]int // by default port
}

func startFleet(t *testing.T, nodes int, more ...string) *demoFleet {
	t.Helper()
	for range 50 {
		// Four digits preserve column widths and avoid ephemeral ports.
		f := &demoFleet{base: 2000 + 100*rand.IntN(60)}
		f.ports = shiftedPorts(f.base, nodes)
		f.Process = harness.StartProcess(t, "fleet", nil,
			append([]string{"fleet", "--nodes", strconv.Itoa(nodes), "--base-port", strconv.Itoa(f.base)}, more...)...)
		if f.started(t) {
			return f
		}
	}
	t.Fatal("noria fleet finds no free ports")
	return nil
}

// shiftedPorts maps default ports to those under --base-port.
func shiftedPorts(base, nodes int) map[int]int {
	ports := map[int]int{}
	for i := range nodes {
		for usual, offset := range map[int]int{8080: 0, 8081: 1, 8082: 2, 8083: 3, 7946: 6, 7947: 7} {
			ports[usual+10*i] = base + offset + 10*i
		}
	}
	return ports
}

// started waits for the startup messages. It returns false if the ports are in use.
func (f *demoFleet) started(t *testing.T) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	_, err := f.Log.Find(ctx, func(line string) bool { return strings.HasPrefix(line, "Ctrl-C") })
	if err == nil {
		return true
	}
	if !strings.Contains(f.Log.String(), "in use") {
		t.Fatalf("noria fleet: %v; it wrote\n%s", err, f.Log)
	}
	return false
}

// normalize restores the default ports and program name in text.
func (f *demoFleet) normalize(text string) string {
	if f.Process != nil {
		text = strings.ReplaceAll(text, f.Path(), "bin/noria")
	}
	back := map[int]int{}
	for usual, port := range f.ports {
		back[port] = usual
	}
	return swapPorts(text, back)
}

func swapPorts(text string, ports map[int]int) string {
	return regexp.MustCompile(`(\b127\.0\.0\.1:|\blocalhost:|\bhttp://:|--base-port )\d+\b`).ReplaceAllStringFunc(text,
		func(addr string) string {
			digits := strings.LastIndexAny(addr, ": ") + 1
			port, err := strconv.Atoi(addr[digits:])
			if to, ok := ports[port]; ok && err == nil {
				return addr[:digits] + strconv.Itoa(to)
			}
			return addr
		})
}

func (f *demoFleet) shell(t *testing.T, dir, command string) (out string, status int) {
	t.Helper()
	term := openTerminal(t, dir, f.ports)
	defer term.close()
	path, status := term.enter(command)
	return term.read(path), status
}

func TestSuggestedCommandsShareBucket(t *testing.T) {
	testtier.Long(t)
	requireCurl(t)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	f := startFleet(t, 3, "--demo")
	f.runSuggestedCommands(t, checkout(t, root))
	const served = `noria_scheduler_requests_total{result="served",scheduler="gpu"} 1`
	if out, _ := f.shell(t, t.TempDir(),
		"curl -s http://127.0.0.1:8102/metrics | grep ^noria_scheduler"); !strings.Contains(out, served+"\n") {
		t.Errorf("expected %s at the quiet user's node, got\n%s", served, out)
	}
	if status := f.Stop(); status != exitOK {
		t.Errorf("exit status of a cluster that was asked to stop: %d, want %d", status, exitOK)
	}
}

func (f *demoFleet) runSuggestedCommands(t *testing.T, dir string) {
	t.Helper()
	var left []string
	lines := 0
	for _, line := range f.Log.Lines() {
		command := strings.TrimSpace(line)
		if !strings.HasPrefix(command, "curl ") && !regexp.MustCompile(` (check user:|usage |limits grant )`).MatchString(command) {
			continue
		}
		lines++
		out, status := f.shell(t, dir, command)
		if status != exitOK {
			t.Errorf("%s: exit status %d\n%s", command, status, out)
		}
		if m := regexp.MustCompile(`\b(\d+) left|"remaining":(\d+)|\bremaining\s+(\d+)`).FindStringSubmatch(out); m != nil &&
			strings.Contains(command, "user:42") {
			left = append(left, strings.Join(m[1:], ""))
		}
	}
	if got := strings.Join(left, " "); lines < 3 || got != "4 3 2" {
		t.Errorf("%d lines to type, whose checks left %q of 5; want at least 3 that leave 4, 3 and 2\n%s", lines, got, f.Log)
	}
}

func TestTranscriptMismatchIsDetected(t *testing.T) {
	testtier.Long(t)
	f := &demoFleet{ports: map[int]int{8083: 2003}}
	dir := t.TempDir()
	cases := []struct {
		page string
		want bool
	}{
		{"$ echo 127.0.0.1:8083\n127.0.0.1:8083\n", true},
		{"$ printf 127.0.0.1:; echo 2003\n127.0.0.1:8083\n", true},
		{"$ echo 127.0.0.1:8083 and more\n127.0.0.1:8083\n", false},
		{"$ echo one\ntwo\n", false},
		{"$ false\n", false},
		{"$ false\n# exit status 1\n", true},
	}
	for _, c := range cases {
		commands, err := transcript.Parse("```console\n" + c.page + "```\n")
		if err != nil {
			t.Fatal(err)
		}
		out, status := f.shell(t, dir, commands[0].Text)
		if got := commands[0].Match(f.normalize(out)) && status == commands[0].Status; got != c.want {
			t.Errorf("%q prints %q with exit status %d; accepted: %v, want %v", commands[0].Text, out, status, got, c.want)
		}
	}
}
