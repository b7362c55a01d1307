package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A plan configures a chaos run: its cluster, load and faults (steps). A cut is a network
// partition, and a flap repeatedly cuts and heals. The argument cuts says whether network faults
// are available.

// Fields that a plan does not set have the values of New.
func TestParse(t *testing.T) {
	got, err := Parse([]byte(`
# a comment
nodes: 4
duration: 20s
limits:
  - limit: 10/s burst 20
    durability: sync
steps:
  - {at: 5s, do: kill, holder-of: k17}
  - at: 9s
    do: restart
    node: any
`), false)
	if err != nil {
		t.Fatal(err)
	}
	want := New()
	want.Nodes, want.Duration = 4, 20*time.Second
	want.Limits = []Limit{{Limit: "10/s burst 20", Durability: "sync"}}
	want.Steps = []Step{{At: 5 * time.Second, Do: Kill, HolderOf: "k17"}, {At: 9 * time.Second, Do: Restart, Node: Any}}
	if diff := cmp.Diff(want.withDefaults(), got, cmpopts.IgnoreUnexported(Limit{})); diff != "" {
		t.Errorf("Parse differs (-want +got):\n%s", diff)
	}
}

func TestParseErrors(t *testing.T) {
	for _, c := range []struct {
		plan string
		cuts bool
		want string
	}{
		{plan: "nods: 3", want: `line 1: unknown field "nods", did you mean nodes?`},
		{plan: "nodes: 3\nsteps:\n  - {at: 1s, do: kill, nod: b}", want: `line 3: unknown field "nod", did you mean node?`},
		{plan: "nodes: many", want: "line 1: cannot unmarshal string: expected a number"},
		{plan: "rate: 5\nsteps: [{at: soon, do: join}]", want: `line 2: "soon" is not a duration, expected a value such as 5s`},
		{plan: "nodes: 3\n---\nnodes: 4", want: "a second YAML document"},
		{plan: "nodes: &a 3", want: "line 1: anchors, aliases and tags are not supported"},
		{plan: "nodes: 3\nsteps:\n !0 #0", want: "line 3: anchors, aliases and tags are not supported"},
		{plan: "nodes: [3", want: "line 1: "},
		{plan: "\uFEFFnodes: 0", want: "line 1: nodes: is 0, expected 1 to 20"},
		{plan: "\xff\xfen\x00:\x00 \x001\x00", want: `line 1: unknown field "n"`},
		{plan: "nodes: 3\nsteps:\n\t- {at: 1s}", want: "line 3: tab in indentation"},
		{plan: "```yaml\nnodes: 3\n```\n", want: "line 1: this line is a Markdown code fence"},
		{plan: "rate: 3\n\u00a0nodes: 3\n", want: "line 2: a non-breaking space"},
		{plan: "rate: 3\n“nodes”: 3\n", want: "line 2: “ is a smart quote"},
		{plan: strings.Repeat("[", 1000), want: "line 1: brackets are nested more than 100 deep"},
		{plan: "nodes: 0", want: "line 1: nodes: is 0, expected 1 to 20"},
		{plan: "rate: 1\nkeys: 300000", want: "line 2: keys: is 300000, expected 1 to 200000"},
		{
			plan: "rate: 50000\nduration: 1h",
			want: "line 1: rate: 50000 per second for 1h0m0s is 180000000 requests, expected at most 10000000",
		},
		{plan: "duration: 25h\nrate: 1", want: "line 1: duration: is 25h0m0s, expected a duration from 1s to 24h0m0s"},
		{plan: "timeout: 20ms", want: "line 1: timeout: is 20ms, but must exceed peer_wait (250ms)"},
		{plan: "limits: []", want: "limits: 0 limits, expected 1 to 100"},
		{plan: "limits:\n  - limit: 10 a day", want: "line 2: limits[0].limit: bad limit \"10 a day\": column 4"},
		{
			plan: "limits:\n  - limit: 5/m ban 1h",
			want: "line 2: limits[0].limit: \"5/m ban 1h\" has a ban, which the checker models only if",
		},
		{
			plan: "limits:\n  - limit: window 5 per 1m",
			want: "line 2: limits[0].limit: \"window 5 per 1m\" is a window, which depends on a node clock that the checker cannot see: use a steady rate",
		},
		{plan: "limits:\n  - limit: 10/s\n    cost: 11", want: "line 3: limits[0].cost: is 11, expected 1 to the burst, 10"},
		{
			plan: "limits:\n  - limit: 10/s\n    durability: snyc",
			want: `line 3: limits[0].durability: is "snyc", expected none, async or sync, did you mean sync?`,
		},
		{plan: "limits:\n  - limit: 10/s\n    on_lost: denny", want: "did you mean deny?"},
		{plan: "limits:\n  - limit: 1/365d burst 1000000000", want: "too large for the checker"},
		{plan: "steps:\n  - at: 1s\n    do: kil", want: `line 3: steps[0].do: is "kil", expected join,`},
		{plan: "steps:\n  - at: 1s\n    do: kil", want: "did you mean kill?"},
		{plan: "steps: [{at: 31s, do: join}]", want: "steps[0].at: is 31s, expected a time from 0s to the plan's duration (30s)"},
		{plan: "steps: [{at: 5, do: join}]", want: "line 1: expected a duration with its unit, such as 5s"},
		{plan: "steps: [{at: 1s, do: kill}]", want: "kill needs a node: set node: NAME, node: any or holder-of: KEY"},
		{plan: "steps: [{at: 1s, do: kill, node: a, holder-of: k1}]", want: "holder-of: cannot be combined with node"},
		{plan: "steps: [{at: 1s, do: kill, holder-of: k2000}]", want: `is "k2000", expected a key from k0 to k1999`},
		{plan: "steps: [{at: 1s, do: pause, node: a}]", want: "steps[0].for: is 0s, expected the duration of the pause"},
		{plan: "steps: [{at: 29s, do: pause, node: a, for: 2s}]", want: "ending within the plan's 30s"},
		{plan: "steps: [{at: 1s, do: throttle, node: a, for: 2s}]", want: "steps[0].stall: is 0s, expected the stall time per 1s"},
		{plan: "steps: [{at: 1s, do: throttle, node: a, for: 2s, every: 100ms, stall: 100ms}]", want: "stall: is 100ms"},
		{plan: "steps: [{at: 1s, do: throttle, node: a, for: 2s, every: 1ms, stall: 100ms}]", want: "every: is 1ms"},
		{plan: "steps: [{at: 1s, do: join, stall: 100ms}]", want: "stall: join does not accept this field"},
		{plan: "steps: [{at: 1s, do: deploy, node: a}]", want: "deploy does not accept node a"},
		{plan: "steps: [{at: 1s, do: deploy}, {at: 9s, do: kill, node: a}]", want: "a is not running: up at 9s: d, e, f"},
		{plan: "limits: [" + strings.Repeat("{limit: 1/s, group: g},", 9) + "]", want: `"g" has 9 limits, expected at most 8`},
		{plan: "steps: [{at: 1s, do: join, for: 2s}]", want: "for: join does not accept this field"},
		{plan: "steps: [{at: 1s, do: restart, node: a, how: gently}]", want: "expected kill or leave"},
		{plan: "steps: [{at: 1s, do: cut, node: a}]", want: "line 1: steps[0].do: network faults are not possible on loopback"},
		{plan: "delay: 5ms", want: "line 1: delay: network faults are not possible on loopback"},
		{plan: "steps: [{at: 1s, do: cut, node: a, to: [a]}]", cuts: true, want: "a node cannot be cut off from itself"},
		{
			plan: "steps: [{at: 1s, do: cut, node: a, with: [b], to: [b, c]}]", cuts: true,
			want: "steps[0].with: includes b, which is also in \"to\": a node cannot be on both sides of a network partition",
		},
		{plan: "steps: [{at: 1s, do: cut, node: a, with: [z]}]", cuts: true, want: "steps[0].with: z is not running"},
		{plan: "steps: [{at: 1s, do: kill, node: a, with: [b]}]", want: "steps[0].with: kill does not accept this field"},
		{plan: "steps: [{at: 1s, do: heal}]", cuts: true, want: "no network partition to heal at 1s"},
		{
			plan: "steps: [{at: 1s, do: cut, node: a}, {at: 2s, do: flap, node: b, for: 1s, every: 200ms}]",
			cuts: true, want: "steps[1].do: another network partition is active at 2s",
		},
		{
			plan: "steps: [{at: 1s, do: cut, node: a}, {at: 2s, do: rolling-restart}]", cuts: true,
			want: "a network partition is active at 2s",
		},
		{plan: "steps: [{at: 1s, do: kill, node: e}]", want: "steps[0].node: e is not running: up at 1s: a, b, c"},
		{
			plan: "steps:\n  - {at: 1s, do: kill, node: b}\n  - {at: 2s, do: leave, node: b}",
			want: "line 3: steps[1].node: b is not running: up at 2s: a, c",
		},
		{plan: "steps: [{at: 1s, do: kill, node: any}, {at: 2s, do: leave, node: b}]", want: "b may be gone by then"},
		{plan: "nodes: 1\nsteps: [{at: 1s, do: kill, node: a}]", want: "no node would be left"},
		{plan: "nodes: 1\nsteps: [{at: 1s, do: restart, node: a}]", want: "restart needs two nodes"},
		{plan: "steps: [{at: 1s, do: join, node: b}]", want: "b is already running at 1s: use a new name, such as d"},
		{plan: "steps: [{at: 1s, do: join, node: B}]", want: "expected 1 to 16 lowercase letters"},
		{plan: "steps: [{at: 1s, do: pause, node: b, for: 5s}, {at: 2s, do: leave, node: b}]", want: "b is paused until 6s"},
		{plan: "steps: [{at: 1s, do: pause, node: b, for: 5s}, {at: 2s, do: rolling-restart}]", want: "b is paused until 6s"},
	} {
		_, err := Parse([]byte(c.plan), c.cuts)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Parse(%q, %v): %v\nwant %q", c.plan, c.cuts, err, c.want)
		}
	}
}

func TestStepsAreOrderedByTime(t *testing.T) {
	if _, err := Parse([]byte("steps: [{at: 9s, do: kill, node: d}, {at: 1s, do: join}]"), false); err != nil {
		t.Error(err)
	}
}

// Random plans are deterministic and valid, and round-trip through YAML.
func TestRandom(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		p := New()
		p.Seed = rapid.Uint64().Draw(t, "seed")
		p.Nodes = rapid.IntRange(1, 8).Draw(t, "nodes")
		p.Duration = time.Duration(rapid.IntRange(1, 600).Draw(t, "seconds")) * time.Second
		cuts := rapid.Bool().Draw(t, "cuts")

		made := Random(p, cuts)
		if err := made.Check(cuts); err != nil {
			t.Fatalf("Random(%+v, %v) cannot be carried out: %v", p, cuts, err)
		}
		if len(made.Steps) == 0 {
			t.Fatalf("Random(%+v, %v) has no steps", p, cuts)
		}
		if diff := cmp.Diff(made, Random(p, cuts), cmpopts.IgnoreUnexported(Limit{})); diff != "" {
			t.Fatalf("another plan from the same seed:\n%s", diff)
		}
		b, err := made.YAML()
		if err != nil {
			t.Fatal(err)
		}
		read, err := Parse(b, cuts)
		if diff := cmp.Diff(made, read, cmpopts.IgnoreUnexported(Limit{})); err != nil || diff != "" {
			t.Fatalf("Parse(%s): %v, differs:\n%s", b, err, diff)
		}
	})
}

// Random plans contain every kind of fault that needs no disks, but those that need networks only if cuts is set.
func TestRandomKinds(t *testing.T) {
	for _, cuts := range []bool{false, true} {
		seen := map[string]bool{}
		for seed := range uint64(100) {
			p := New()
			p.Seed, p.Duration = seed, 2*time.Minute
			for _, s := range Random(p, cuts).Steps {
				seen[s.Do] = true
			}
		}
		for _, kind := range stepKinds() {
			want := !isDiskFault(kind) && kind != FillDisk && (cuts || kind != Cut && kind != Heal && kind != Flap)
			if seen[kind] != want {
				t.Errorf("cuts %v: %s is generated: %v, want %v", cuts, kind, seen[kind], want)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("nodes: 3\nsteps:\n  - {at: 1s, do: kill, node: b}"), true)
	f.Add([]byte("limits: [{limit: 1/s, weight: 3}]\nloss: 0.5"), true)
	f.Add([]byte("a: &a [*a]"), false)
	f.Fuzz(func(t *testing.T, b []byte, cuts bool) {
		p, err := Parse(b, cuts)
		if err != nil {
			return
		}
		if err := p.Check(cuts); err != nil {
			t.Errorf("Parse(%q) = %+v, which Check rejects: %v", b, p, err)
		}
	})
}

func TestNodeNames(t *testing.T) {
	seen := map[string]bool{}
	for i := range 1000 {
		if n := nodeName(i); seen[n] || !nodeNamePattern.MatchString(n) {
			t.Fatalf("name(%d) = %q, seen before: %v", i, n, seen[n])
		}
		seen[nodeName(i)] = true
	}
	if got := fmt.Sprint(nodeName(0), nodeName(25), nodeName(26), nodeName(27)); got != "azaaab" {
		t.Errorf("names 0, 25, 26 and 27 are %s", got)
	}
}

func TestBuiltInPlansAreValid(t *testing.T) {
	files, err := filepath.Glob("plans/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("plans are %q, %v", files, err)
	}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Parse(b, true); err != nil {
			t.Errorf("%s: %v", f, err)
		}
	}
}
