package interop

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A browser is a headless Chromium that shows a console.
type browser struct {
	t    *testing.T
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *bufio.Scanner
	errs output
}

func openBrowser(t *testing.T) *browser {
	t.Helper()
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		testtier.Missing(t, "chromium is not installed: install the Debian package of that name to test the console; CI has it")
	}
	n := findNode(t)
	b := &browser{t: t, cmd: exec.Command(n.program, "console.cjs", n.dir, chromium)}
	b.cmd.Stderr = &b.errs
	b.cmd.WaitDelay = 5 * time.Second
	if b.in, err = b.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := b.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	b.out = bufio.NewScanner(out)
	b.out.Buffer(nil, 16<<20)
	if err := b.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(hangTimeout, func() { _ = b.cmd.Process.Kill() }) // ends the calls that wait for the browser
	t.Cleanup(func() {
		timer.Stop()
		_ = b.in.Close() // ends console.cjs, and the browser with it
		done := time.AfterFunc(10*time.Second, func() { _ = b.cmd.Process.Kill() })
		defer done.Stop()
		_ = b.cmd.Wait() // its exit status does not matter
	})
	return b
}

// do runs a command of console.cjs, and decodes the response unless to is nil.
func (b *browser) do(command map[string]any, to any) {
	b.t.Helper()
	line, err := json.Marshal(command)
	if err != nil {
		b.t.Fatal(err)
	}
	if _, err := b.in.Write(append(line, '\n')); err != nil {
		b.t.Fatalf("%s: %v\n%s", line, err, &b.errs)
	}
	if !b.out.Scan() {
		b.t.Fatalf("%s: the browser has ended: %v\n%s", line, b.out.Err(), &b.errs)
	}
	var resp struct {
		OK    json.RawMessage `json:"ok"`
		Error string          `json:"error"`
	}
	if err := json.Unmarshal(b.out.Bytes(), &resp); err != nil || resp.Error != "" {
		b.t.Fatalf("%s: %v %s\n%s", line, err, resp.Error, &b.errs)
	}
	if to != nil {
		if err := json.Unmarshal(resp.OK, to); err != nil {
			b.t.Fatalf("%s: %v", line, err)
		}
	}
}

// screenshot saves the page in e2e/artifacts.
func (b *browser) screenshot(name string) {
	b.t.Helper()
	root, err := harness.Root()
	if err != nil {
		b.t.Fatal(err)
	}
	dir := filepath.Join(root, "e2e", "artifacts", "console")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		b.t.Fatal(err)
	}
	b.do(map[string]any{"do": "shoot", "path": filepath.Join(dir, name+".png"), "full": true}, nil)
}

// A pageState is what console.cjs reports about the page.
type pageState struct {
	Title, Status, Banner, Wheel, Inspector, Tried string
	HotNote, TokenWrong                            string // the note about locked keys, and the error for a token
	Locked, AsksToken                              bool
	TokenLeft                                      int // number of characters in the token field
	Tiles                                          map[string]float64
	Arcs, Tags                                     []string
	Members                                        []struct {
		ID, Health, Version string
		Held, Rate          float64
	}
	Hot []struct {
		Key  string
		Rate float64
	}
	Events                     []struct{ Kind, Text string }
	Chart                      []bool
	SeenRows                   []string
	Wrong, Foreign, Cut        []string // browser errors, third-party requests, truncated tile texts
	Wide, Unlabelled, Injected int

	Outage  string   // the banner about a missing quorum
	Wrapped []string // member names on more than one line

	HasViews, ShowsFleet bool              // navigation is present; the cluster view is open
	View, URL, Rights    string            // current navigation link, address, token note
	Desk                 string            // the text of any view but the cluster's
	Cards                map[string]string // the same by the ID of each card
	Buttons              []string          // in those cards
	Form, Secret         string            // the text of the open form, and the new API key in it
}

// health returns the total partitions held, and the healthy members.
func (s *pageState) health() (sum float64, healthy []string) {
	for _, m := range s.Members {
		sum += m.Held
		if m.Health == "Healthy" {
			healthy = append(healthy, m.ID)
		}
	}
	return sum, healthy
}

func (s *pageState) hasEvent(kind, words string) bool {
	for _, e := range s.Events {
		if e.Kind == kind && strings.Contains(e.Text, words) {
			return true
		}
	}
	return false
}

// until polls the page until ok accepts its state.
func (b *browser) until(what string, ok func(s *pageState) bool) *pageState {
	b.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		s := &pageState{}
		b.do(map[string]any{"do": "see"}, s)
		if ok(s) {
			return s
		}
		if time.Now().After(deadline) {
			b.screenshot("failed")
			text, _ := json.MarshalIndent(s, "", " ")
			b.t.Fatalf("the console does not show %s a minute later; it shows\n%s", what, text)
		}
	}
}

// load sends Zipf-distributed checks until the test ends, dropping unreachable nodes.
func load(t *testing.T, nodes []*harness.Node, callers int, pause time.Duration) {
	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	t.Cleanup(func() { stop(); all.Wait() })
	clients := make([]harness.Client, len(nodes))
	for i, n := range nodes {
		clients[i] = n.HTTP()
	}
	for caller := range callers {
		all.Go(func() {
			mine := slices.Clone(clients)
			r := rand.New(rand.NewPCG(1, uint64(caller)))
			zipf := rand.NewZipf(r, 1.3, 4, 400)
			for i := 0; ctx.Err() == nil && len(mine) > 0; i++ {
				at := i % len(mine)
				if _, err := mine[at].Check(ctx,
					harness.Check{Key: fmt.Sprintf("user:%03d", zipf.Uint64()), Limit: "10/s burst 40"}); err != nil {
					if _, ok := errors.AsType[*harness.Problem](err); !ok {
						mine = slices.Delete(mine, at, at+1)
					}
				}
				select {
				case <-ctx.Done():
				case <-time.After(pause):
				}
			}
		})
	}
}

func startNamed(t *testing.T, label string, names ...string) []*harness.Node {
	t.Helper()
	var nodes []*harness.Node
	for _, name := range names {
		nodes = append(nodes, joinNamed(t, label, name, nodes))
	}
	return nodes
}

func joinNamed(t *testing.T, label, name string, to []*harness.Node, args ...string) *harness.Node {
	t.Helper()
	var seeds []string
	for _, n := range to {
		if n.Alive() {
			seeds = append(seeds, n.Addr.Gossip)
		}
	}
	n := harness.Serve(t, name, seeds, nil, append([]string{"--label", label}, args...)...)
	n.WaitReady()
	return n
}

// The console follows a crash and a join, inspects a key, and escapes key and node names.
func TestConsole(t *testing.T) {
	testtier.Long(t)
	b := openBrowser(t)
	nodes := startNamed(t, fmt.Sprintf("console-%d", time.Now().UnixNano()), "delta", "mill", "spring")
	load(t, nodes, 6, 15*time.Millisecond)
	b.do(map[string]any{"do": "theme", "dark": false}, nil)
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console"}, nil)

	s := b.until("three members under load", func(s *pageState) bool {
		sum, healthy := s.health()
		return len(healthy) == 3 && sum == 16384 && s.Tiles["Decisions/s"] > 20 && len(s.Hot) > 3 &&
			s.Hot[0].Key == "user:000" && len(s.Arcs) == 3 && s.Chart[0] && s.ShowsFleet
	})
	var points []int
	b.do(map[string]any{"do": "edges", "samples": [][3]int{{9, 0, 0}, {9, 0, 1}, {9, 0, 0}, {9, 0, 0}, {9, 0, 0}}}, &points)
	if want := []int{5, 0, 3}; !slices.Equal(points, want) {
		t.Errorf("the edges of the chart's bands have %v points, want %v: none where a band is empty", points, want)
	}
	status, err := nodes[1].Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Members[1].Held; got != float64(status.Partitions) {
		t.Errorf("the page shows %.0[2]f partitions for %[1]s, and its own status %[3]d", s.Members[1].ID, got, status.Partitions)
	}
	for _, width := range []int{1280, 1001} {
		b.do(map[string]any{"do": "size", "width": width, "height": 900}, nil)
		if s := b.until("the fleet in a smaller window", func(s *pageState) bool { return len(s.Tiles) == 4 }); len(s.Cut) > 0 {
			t.Errorf("in a window of %d px the tiles truncate %q", width, s.Cut)
		}
	}
	b.do(map[string]any{"do": "size", "width": 1360, "height": 900}, nil)
	b.inspectKey(t, s.Hot[0].Key)
	b.screenshot("light")
	var low []string
	b.do(map[string]any{"do": "contrast"}, &low)
	if len(low) > 0 {
		t.Errorf("in light these texts have too little contrast:\n%s", strings.Join(low, "\n"))
	}
	var background [2]string
	b.do(map[string]any{"do": "paper"}, &background[0])
	b.do(map[string]any{"do": "theme", "dark": true}, nil)
	b.do(map[string]any{"do": "paper"}, &background[1])
	b.do(map[string]any{"do": "contrast"}, &low)
	if background[0] == background[1] || len(low) > 0 {
		t.Errorf("in dark the background is %s, in light %s; too little contrast:\n%s",
			background[1], background[0], strings.Join(low, "\n"))
	}
	b.screenshot("dark")
	b.do(map[string]any{"do": "theme", "dark": false}, nil)

	nodes[2].Kill()
	s = b.until("the death of spring", func(s *pageState) bool {
		sum, healthy := s.health()
		return sum == 16384 && len(healthy) == 2 && len(s.Arcs) == 2 && s.hasEvent("dead", "spring") && s.hasEvent("promoted", "")
	})
	if m := s.Members[2]; m.ID != "spring" || m.Health != "Down" || !slices.Contains(s.Tags, "spring") {
		t.Errorf("the page shows the dead node as %+v, and the wheel has the labels %v", m, s.Tags)
	}
	b.screenshot("killed")

	const hostile = `<b><i>x</i></b><img src=x>`
	nodes = append(nodes, joinNamed(t, status.Label, hostile, nodes))
	b.until("the node that joined", func(s *pageState) bool {
		sum, healthy := s.health()
		return sum == 16384 && len(healthy) == 3 && len(s.Arcs) == 3 && s.hasEvent("joined", hostile) && slices.Contains(healthy, hostile)
	})
	b.inspectKey(t, `<script>alert("key")</script>`)

	b.do(map[string]any{"do": "size", "width": 390, "height": 844, "phone": true}, nil)
	s = b.until("the same on a phone", func(s *pageState) bool { return len(s.Arcs) == 3 && len(s.Hot) > 3 })
	if s.Wide > 0 {
		t.Errorf("on a phone the page is %d px too wide", s.Wide)
	}
	b.screenshot("phone")
	if len(s.Wrong) > 0 || len(s.Foreign) > 0 || s.Injected > 0 || s.Unlabelled > 0 {
		t.Errorf("the browser logged %q; requests to other hosts: %q; %d injected elements, %d fields without a label",
			s.Wrong, s.Foreign, s.Injected, s.Unlabelled)
	}

	began := time.Now()
	if status := nodes[0].Stop(); status != 0 || time.Since(began) > 20*time.Second {
		t.Errorf("the node that serves the page stopped with status %d after %v", status, time.Since(began))
	}
	b.until("that the node is gone",
		func(s *pageState) bool { return strings.Contains(s.Banner, "Retrying") && s.Status == "No connection" })
	harness.Serve(t, "delta", []string{nodes[1].Addr.Gossip}, nil, "--label", status.Label, "--admin", nodes[0].Addr.Admin).WaitReady()
	b.until("the fleet again once the node is back", func(s *pageState) bool {
		sum, healthy := s.health()
		return s.Banner == "" && sum == 16384 && len(healthy) == 3 && len(s.Hot) > 3
	})
}

// Keys are visible only with a valid admin token, and revocation applies to an open page.
func TestConsoleUnlock(t *testing.T) {
	testtier.Long(t)
	b := openBrowser(t)
	dir := filepath.Join(t.TempDir(), "secure")
	if r := harness.Run(t, nil, "config", "init", "--tls", "--dir", dir, "one", "two"); r.Status != 0 {
		t.Fatalf("config init: status %d\n%s%s", r.Status, r.Stdout, r.Stderr)
	}
	tokens := filepath.Join(dir, "admin.tokens")
	file, err := os.ReadFile(tokens)
	if err != nil {
		t.Fatal(err)
	}
	token := strings.Fields(string(file))[1]
	label := fmt.Sprintf("unlock-%d", time.Now().UnixNano())
	var nodes []*harness.Node
	for _, name := range []string{"one", "two"} {
		nodes = append(nodes, joinNamed(t, label, name, nodes, "--admin-tls-cert", filepath.Join(dir, name+".crt"),
			"--admin-tls-key", filepath.Join(dir, name+".key"), "--admin-token-file", tokens))
	}
	load(t, nodes, 4, 15*time.Millisecond)
	url := "https://" + nodes[0].Addr.Admin

	b.do(map[string]any{"do": "theme", "dark": false}, nil)
	b.do(map[string]any{"do": "open", "url": url + "/console"}, nil)
	s := b.until("a fleet without keys", func(s *pageState) bool { return len(s.Members) == 2 && s.Tiles["Decisions/s"] > 20 && s.Locked })
	if len(s.Hot) > 0 || !strings.Contains(s.Inspector, "Only admins can view keys.") ||
		!strings.Contains(s.HotNote, "Only admins can view keys.") {
		t.Errorf("without a token the page shows the hot keys %v, %q, and of a key %q", s.Hot, s.HotNote, s.Inspector)
	}
	for _, wrong := range []string{"of-nobody-0123456789", "with a space"} {
		b.do(map[string]any{"do": "unlock", "token": wrong}, nil)
		s = b.until("that the token "+wrong+" is wrong", func(s *pageState) bool { return s.AsksToken && s.TokenWrong != "" })
		if want := map[bool]string{true: "Invalid token", false: "no spaces"}[wrong[0] == 'o']; !strings.Contains(s.TokenWrong, want) ||
			len(s.Hot) > 0 || !s.Locked {
			t.Errorf("of the token %q the page says %q, want %q, and shows %v", wrong, s.TokenWrong, want, s.Hot)
		}
	}
	b.screenshot("refused")
	b.do(map[string]any{"do": "unlock", "token": token}, nil)
	s = b.until("hot keys", func(s *pageState) bool {
		return !s.AsksToken && len(s.Hot) > 3 && s.Hot[0].Key == "user:000" && !s.Locked
	})
	if s.TokenLeft > 0 || s.Banner != "" {
		t.Errorf("%d characters of the token stay in the field; the banner says %q", s.TokenLeft, s.Banner)
	}
	b.inspectKey(t, s.Hot[0].Key)
	b.screenshot("unlocked")
	b.do(map[string]any{"do": "size", "width": 390, "height": 844, "phone": true}, nil)
	b.do(map[string]any{"do": "theme", "dark": true}, nil)
	// the change of size reloads the page
	s = b.until("hot keys on a phone, with the earlier token", func(s *pageState) bool { return len(s.Hot) > 3 && !s.Locked })
	b.inspectKey(t, s.Hot[0].Key)
	b.screenshot("unlocked-phone")
	if len(s.Wrong) > 0 || len(s.Foreign) > 0 || s.Wide > 0 {
		t.Errorf("the browser logged %q; requests to other hosts: %q; on a phone the page is %d px too wide", s.Wrong, s.Foreign, s.Wide)
	}

	if err := os.WriteFile(tokens, []byte("ops of-tomorrow-0123456789\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.until("that the token is no longer valid", func(s *pageState) bool {
		return s.Locked && len(s.Hot) == 0 && strings.Contains(s.HotNote, "your token was revoked") &&
			!strings.Contains(s.Inspector, "Heir")
	})

	b.do(map[string]any{"do": "tab", "password": "of-tomorrow-0123456789"}, nil)
	b.do(map[string]any{"do": "open", "url": url + "/login"}, nil)
	b.until("hot keys after the browser's own login dialog", func(s *pageState) bool { return len(s.Hot) > 3 && !s.Locked })
}

// inspectKey opens a key and makes a test check.
func (b *browser) inspectKey(t *testing.T, key string) {
	t.Helper()
	b.do(map[string]any{"do": "look", "key": key}, nil)
	b.until("where "+key+" is", func(s *pageState) bool { return strings.Contains(s.Inspector, "Heir") })
	b.do(map[string]any{"do": "check", "limit": "10/s burst 40"}, nil)
	s := b.until("a test check of "+key, func(s *pageState) bool {
		return strings.Contains(s.Tried, "Decided by") && len(s.SeenRows) > 0 && strings.Contains(s.Inspector, "term")
	})
	if !strings.Contains(s.Inspector, "of 40") && !strings.Contains(s.Inspector, "No bucket") {
		t.Errorf("the level of %s is not shown: %s", key, s.Inspector)
	}
}
