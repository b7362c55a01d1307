package commands

import (
	"encoding/json"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// startFleet runs noria fleet, a local cluster, on free ports and waits for convergence.
func startFleet(t *testing.T, args ...string) (*runningCommand, fleet.Report) {
	t.Helper()
	r := start(t, nil, append([]string{"fleet", "--free-ports", "--output", "json"}, args...)...)
	var d fleet.Report
	if err := json.Unmarshal([]byte(r.waitLine(r.out, `"nodes"`)), &d); err != nil {
		t.Fatal(err)
	}
	return r, d
}

func TestFleetSharesOneBucket(t *testing.T) {
	testtier.Realtime(t)
	r, d := startFleet(t, "--nodes", "3")
	if len(d.Nodes) != 3 {
		t.Fatalf("fleet has %d nodes, want 3", len(d.Nodes))
	}
	partitions := 0
	for _, n := range d.Nodes {
		partitions += n.Partitions
	}
	if partitions != 16384 {
		t.Errorf("the nodes hold %d partitions, want 16384", partitions)
	}
	allowed := 0
	for i := range 30 {
		n := d.Nodes[i%3]
		if i%2 == 0 {
			if status, _, errs := runCLI(t, nil, "check", "user:42", "quota 10", "--node", n.GRPC); status == cli.StatusOK {
				allowed++
			} else if errs != "" {
				t.Fatal(errs)
			}
		} else if postCheck(t, n.API, `{"key":"user:42","limit":"quota 10"}`) == http.StatusOK {
			allowed++
		}
	}
	if allowed != 10 {
		t.Errorf("%d checks of 30 were allowed, want 10", allowed)
	}
	checkSameRing(t, d.Nodes)
	r.stop()
	if got := r.wait(); got != cli.StatusOK {
		t.Errorf("fleet exits with %d, want %d", got, cli.StatusOK)
	}
}

func postCheck(t *testing.T, addr, body string) int {
	t.Helper()
	res, err := http.Post("http://"+addr+"/v1/check", "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, res.Body)
	return res.StatusCode
}

// checkSameRing verifies that all nodes agree on members and key placement.
func checkSameRing(t *testing.T, nodes []fleet.Node) {
	t.Helper()
	var first clusteradmin.RingAnswer
	for i, n := range nodes {
		status, out, errs := runCLI(t, nil, "ring", "user:42", "b", "--admin", n.Admin, "--output", "json")
		var a clusteradmin.RingAnswer
		if err := json.Unmarshal([]byte(out), &a); status != cli.StatusOK || err != nil {
			t.Fatalf("ring exits with %d, %q, %q", status, out, errs)
		}
		if string(a.Node) != n.Node || len(a.Keys) != 2 || len(a.Members) != len(nodes) {
			t.Errorf("%s says %+v", n.Node, a)
		}
		a.Node = ""
		for j := range a.Keys {
			a.Keys[j].Term = 0 // only the holder is sure to know the current term
		}
		if i == 0 {
			first = a
		} else if !slices.Equal(a.Keys, first.Keys) || a.Epoch != first.Epoch || !slices.Equal(a.Members, first.Members) {
			t.Errorf("%s says %+v, %s says %+v", n.Node, a, nodes[0].Node, first)
		}
		status, out, errs = runCLI(t, nil, "status", "--node", n.GRPC, "--output", "json")
		var s cluster.Status
		if err := json.Unmarshal([]byte(out), &s); status != cli.StatusOK || err != nil || !s.Ready ||
			s.Epoch != a.Epoch || s.Partitions != n.Partitions {
			t.Errorf("status of %s exits with %d, %+v, %q", n.Node, status, s, errs)
		}
	}
}

func TestFleetPrintedCommandsWork(t *testing.T) {
	testtier.Long(t)
	r := start(t, nil, "fleet", "--nodes", "2", "--free-ports", "--upstream", "http://127.0.0.1:1", "--limit", "1/h")
	r.waitLine(r.out, "Ctrl-C stops")
	screen := r.out.String()
	var curls, checks int
	for line := range strings.Lines(screen) {
		words := shellWords(line)
		switch {
		case len(words) > 0 && words[0] == "curl":
			curls++
			if status := curl(t, words[1:]); status != http.StatusOK && status != http.StatusBadGateway {
				t.Errorf("%s returns %d", line, status)
			}
		case len(words) > 0 && words[0] == "noria":
			checks++
			if status, _, errs := runCLI(t, nil, words[1:]...); status != cli.StatusOK {
				t.Errorf("%s exits with %d, %s", line, status, errs)
			}
		}
	}
	if curls != 4 || checks != 1 {
		t.Errorf("%d curl and %d noria lines, want 4 and 1:\n%s", curls, checks, screen)
	}
	screen = regexp.MustCompile(`127\.0\.0\.1:\d+ *`).ReplaceAllString(screen, "ADDRESS ")
	screen = regexp.MustCompile(`epoch [0-9a-f]+`).ReplaceAllString(screen, "epoch EPOCH")
	clitest.Golden(t, "fleet.txt", regexp.MustCompile(` {2,}`).ReplaceAllString(screen, "  "))
}

// Gateways are listed last, hold no partitions and still serve checks.
func TestFleetGateways(t *testing.T) {
	testtier.Realtime(t)
	_, d := startFleet(t, "--nodes", "1", "--gateways", "2")
	if len(d.Nodes) != 3 {
		t.Fatalf("fleet has %d nodes, want 3", len(d.Nodes))
	}
	for i, n := range d.Nodes {
		want := []string{"holder", "gateway", "gateway"}[i]
		if n.Role != want || (n.Partitions == 0) != (want == "gateway") {
			t.Errorf("node %d is %+v, want a %s", i, n, want)
		}
		if status, out, errs := runCLI(t, nil, "check", "k", "1/h burst 3", "--node", n.GRPC); status != cli.StatusOK {
			t.Errorf("check at %s exits with %d, %s%s", n.Node, status, out, errs)
		}
		if status, out, errs := runCLI(t, nil, "status", "--node", n.GRPC); status != cli.StatusOK || !strings.Contains(out, want) {
			t.Errorf("status of %s exits with %d, %s%s, want its role", n.Node, status, out, errs)
		}
	}
	if status, _, _ := runCLI(t, nil, "check", "k", "1/h burst 3", "--node", d.Nodes[2].GRPC); status != cli.StatusFailed {
		t.Errorf("the fourth check of a burst of 3 exits with %d, want it denied", status)
	}
}

func TestFleetRedis(t *testing.T) {
	testtier.Realtime(t)
	_, d := startFleet(t, "--nodes", "2", "--redis")
	for _, n := range d.Nodes {
		c, err := net.Dial("tcp", n.Redis)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		reply := make([]byte, len("+PONG\r\n"))
		if _, err := io.WriteString(c, "PING\r\n"); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, reply); err != nil || string(reply) != "+PONG\r\n" {
			t.Errorf("%s answers PING with %q, %v", n.Node, reply, err)
		}
	}
}

func shellWords(line string) []string {
	var words []string
	for _, m := range regexp.MustCompile(`'([^']*)'|"([^"]*)"|(\S+)`).FindAllStringSubmatch(line, -1) {
		words = append(words, m[1]+m[2]+m[3])
	}
	return words
}

// curl emulates the curl program and returns the response status.
func curl(t *testing.T, args []string) int {
	t.Helper()
	method, url, body, header := http.MethodGet, "", "", http.Header{}
	for i := 0; i < len(args); i++ {
		switch args[i] {
		case "-i":
		case "-H":
			i++
			name, value, _ := strings.Cut(args[i], ": ")
			header.Set(name, value)
		case "-d":
			i++
			method, body = http.MethodPost, args[i]
			if header.Get("Content-Type") == "" {
				header.Set("Content-Type", "application/x-www-form-urlencoded")
			}
		default:
			url = args[i]
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = header
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	return res.StatusCode
}

// Ports never collide, and the first node uses serve's defaults.
func TestFleetPorts(t *testing.T) {
	for _, f := range []fleet.Fleet{{}, {Base: 9000}, {Redis: true}, {Base: 9000, Redis: true}} {
		seen := map[string]bool{}
		for i := range 50 {
			f.Settings(i).Listen.Each(func(name, addr string) {
				if seen[addr] {
					t.Errorf("node %d: --%s is %s, which another has", i, name, addr)
				}
				seen[addr] = true
			})
		}
	}
	usual, _ := parseSettings(t, "", nil)
	if got := (&fleet.Fleet{}).Settings(0).Listen; got != usual.Listen {
		t.Errorf("ports of the first node are %+v, want those of serve, %+v", got, usual.Listen)
	}
	if got := (&fleet.Fleet{Redis: true}).Settings(1).Listen[settings.PortRedis]; got != "127.0.0.1:6389" {
		t.Errorf("the second node's port for clients of Redis is %s, want 127.0.0.1:6389", got)
	}
	if got := (&fleet.Fleet{Base: 9000}).Settings(2).Listen[settings.PortAPI]; got != "127.0.0.1:9023" {
		t.Errorf("the API of the third node from 9000 is %s, want 127.0.0.1:9023", got)
	}
}

// The error names the port and the flags that avoid it.
func TestFleetPortsTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, text, _ := net.SplitHostPort(l.Addr().String())
	port, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	if port+30 > 65535-1000 {
		t.Skip("the free port is too high to begin there")
	}
	status, out, errs := runCLI(t, nil, "fleet", "--nodes", "1", "--base-port", strconv.Itoa(port-3))
	if status != cli.StatusUsage || out != "" || !strings.Contains(errs, text) ||
		!strings.Contains(errs, "--free-ports") || !strings.Contains(errs, "--base-port") {
		t.Errorf("fleet exits with %d, %q, %q, want %d and what to do about port %s", status, out, errs, cli.StatusUsage, text)
	}
}

// The error suggests other ports, as a make command if started by make.
func TestFleetAlreadyRunning(t *testing.T) {
	base := occupy(t, &fleet.Fleet{Nodes: 2})
	for _, c := range []struct {
		env       []string
		args      []string
		want, not string
	}{
		{args: []string{"--demo"}, want: "a cluster is already running", not: "make"},
		{args: []string{"--nodes", "1"}, want: "a node is already running", not: "make"},
		{env: []string{fleet.EnvMake + "=run"}, args: []string{"--demo"}, want: "make run BASE_PORT=" + strconv.Itoa(base+1000), not: "--"},
	} {
		status, out, errs := runCLI(t, c.env, append([]string{"fleet", "--base-port", strconv.Itoa(base)}, c.args...)...)
		if status != cli.StatusUsage || out != "" || !strings.Contains(errs, c.want) || strings.Contains(errs, c.not) {
			t.Errorf("fleet %q exits with %d, %q, %q, want %d, %q and not %q", c.args, status, out, errs, cli.StatusUsage, c.want, c.not)
		}
	}
}

// occupy listens on all ports of a free range for f and returns its base.
func occupy(t *testing.T, f *fleet.Fleet) int {
	t.Helper()
	for range 50 {
		f.Base = 2000 + 100*rand.IntN(60) // below the ephemeral range
		var open []net.Listener
		var listenErr error
		listen := func(_, addr string) {
			l, err := net.Listen("tcp", addr)
			if err != nil {
				listenErr = err
				return
			}
			open = append(open, l)
		}
		for i := range f.Nodes {
			f.Settings(i).Listen.Each(listen)
		}
		listen("upstream", f.DemoAddr())
		if listenErr == nil {
			t.Cleanup(func() { closeAll(open) })
			return f.Base
		}
		closeAll(open)
	}
	t.Fatal("there are no free ports")
	return 0
}

func closeAll(open []net.Listener) {
	for _, l := range open {
		_ = l.Close() // it accepted nothing
	}
}
