package commands

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// events and top reconnect after a restart, report the outage and repeat no event.
func TestFollowThroughRestart(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	b, at := serveNode(t, "--name", "b")
	a, first := serveNode(t, "--name", "a", "--join", at.Gossip)
	events := start(t, nil, "events", "--admin", first.Admin, "--back", "50", "--output", "json")
	states := start(t, nil, "top", "--admin", first.Admin, "--output", "json")
	events.waitLine(events.out, `"kind":"joined"`)
	states.waitLine(states.out, `"members":[{"id":"a"`)
	a.stop()
	if got := a.wait(); got != cli.StatusOK {
		t.Fatalf("the watched node exits with %d\n%s", got, a.err)
	}
	for _, r := range []*runningCommand{events, states} {
		r.waitLine(r.err, "noria: node at "+first.Admin+": ")
		if line := r.waitLine(r.err, "connection refused"); !strings.Contains(line, "retrying in") {
			t.Errorf("for a stopped node it prints %q", line)
		}
	}
	before := states.out.String()
	again := start(t, nil, append([]string{"serve"}, withFreePorts("--name", "a", "--join", at.Gossip, "--admin", first.Admin)...)...)
	again.waitLine(again.err, `"msg":"ready"`)
	for _, r := range []*runningCommand{events, states} {
		r.waitLine(r.err, "noria: reconnected")
	}
	waitFor(t, func() bool { return strings.Contains(states.out.String()[len(before):], `"members":[{"id":"a"`) })
	b.stop()
	b.wait()
	seen, joined := map[string]bool{}, 0
	events.waitLine(events.out, `"text":"b left`)
	events.stop()
	if got := events.wait(); got != cli.StatusOK {
		t.Errorf("events exits with %d", got)
	}
	for line := range strings.Lines(events.out.String()) {
		var e console.Told
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		id := fmt.Sprint(e.Node, e.Seq, e.At)
		if seen[id] {
			t.Errorf("reported twice: %s", line)
		}
		seen[id] = true
		if e.Kind == cluster.EventJoined && e.Member == "a" {
			joined++
		}
	}
	if joined < 2 {
		t.Errorf("a joined %d times, want it reported twice or more:\n%s", joined, events.out)
	}
}
