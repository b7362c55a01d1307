package order

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

var update = flag.Bool("update", false, "rewrite the expected output of the scenario files")

// The scenario files state the rules of docs/reference/schedulers.md. testdata/README.md has their syntax.
func TestScenarios(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenarios: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			want, err := os.ReadFile(file)
			must(t, err)
			if got := play(t, string(want)); *update {
				must(t, os.WriteFile(file, []byte(got), 0o644))
			} else if diff := gocmp.Diff(string(want), got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// play returns script with the actual output in place of the expected one.
func play(t *testing.T, script string) string {
	var out strings.Builder
	s := newScenario(t, &out)
	for line := range strings.Lines(script) {
		if line[0] == ' ' {
			continue
		}
		out.WriteString(line)
		switch line = strings.TrimSpace(line); {
		case line == "---":
			s = newScenario(t, &out)
		case line != "" && line[0] != '#':
			c := parseCommand(t, line)
			s.do(c)
			s.step()
			if len(c.options) > 0 {
				t.Fatalf("%s: unknown options %v", line, c.options)
			}
		}
	}
	return out.String()
}

// A command is one line of a scenario. Reading an option removes it, so that misspelled ones remain.
type command struct {
	t       *testing.T
	verb    string
	args    []string
	options map[string]string
}

func parseCommand(t *testing.T, line string) command {
	words := strings.Fields(line)
	c := command{t: t, verb: words[0], options: map[string]string{}}
	for _, word := range words[1:] {
		if name, value, ok := strings.Cut(word, "="); ok {
			c.options[name] = value
		} else {
			c.args = append(c.args, word)
		}
	}
	return c
}

func (c command) text(name string) string {
	defer delete(c.options, name)
	return c.options[name]
}

func (c command) list(name string) []string {
	return strings.FieldsFunc(c.text(name), func(r rune) bool { return r == ',' })
}

func (c command) number(name string, fallback int64) int64 {
	n, err := strconv.ParseInt(cmp.Or(c.text(name), fmt.Sprint(fallback)), 10, 64)
	must(c.t, err)
	return n
}

func (c command) duration(name string, fallback time.Duration) time.Duration {
	d, err := time.ParseDuration(cmp.Or(c.text(name), fallback.String()))
	must(c.t, err)
	return d
}

// A scenario plays the nodes around a Scheduler, with a real Store and no network delay.
type scenario struct {
	t           *testing.T
	out         *strings.Builder
	scheduler   *Scheduler
	store       *store.Store
	now, wake   bucket.Instant
	failoverEnd bucket.Instant // peeks are undecided before it

	limits    []Demand
	shared    []int // the limits that apply at every upstream
	upstreams []Upstream
	requests  []*request // by ID.Seq
	frozen    string     // a node that acknowledges no turns
}

type request struct {
	Call
	name     string
	reserved map[int]*bucket.Request // by demand; nil unless the request is running
}

func newScenario(t *testing.T, out *strings.Builder) *scenario {
	store, err := store.New(store.Config{Partitions: 1})
	must(t, err)
	return &scenario{t: t, out: out, scheduler: New(), store: store}
}

func (s *scenario) printf(format string, args ...any) {
	fmt.Fprintf(s.out, "    %v: %s\n", s.now.Sub(0).Round(ms), fmt.Sprintf(format, args...))
}

func (s *scenario) do(c command) {
	switch c.verb {
	case "limit":
		s.addLimit(c)
	case "upstream":
		s.upstreams = append(s.upstreams, Upstream{
			Name: c.args[0], Account: cmp.Or(c.text("account"), c.args[0]), Priority: int(c.number("priority", 0)),
		})
	case "join":
		s.join(c)
	case "succeed", "throttle", "fail":
		s.respond(c)
	case "leave":
		s.scheduler.Leave(s.now, s.request(c.args[0]).ID)
	case "move":
		r := s.request(c.args[0])
		s.scheduler.Move(s.now, r.ID, s.indexOf(r.Upstreams, c.text("to")))
	case "freeze":
		s.frozen = c.args[0]
	case "thaw":
		s.frozen = ""
	case "failover":
		s.failoverEnd = after(s.now, c.duration("for", 0))
	case "crash":
		s.scheduler.NodeLost(s.now, c.args[0])
	case "wait":
		d, err := time.ParseDuration(c.args[0])
		must(s.t, err)
		end := after(s.now, d)
		for s.wake > 0 && s.wake < end {
			s.now = s.wake
			s.step()
		}
		s.now = end
	case "upstreams":
		for _, u := range s.scheduler.Stats(s.now).Upstreams {
			s.printf("%s: %d running, %d served, paused %v, down %v", u.Name, u.Running, u.Served, u.Paused, u.Down)
		}
	default:
		s.t.Fatalf("unknown command %q", c.verb)
	}
}

func (s *scenario) request(name string) *request {
	for _, r := range slices.Backward(s.requests) {
		if r.name == name {
			return r
		}
	}
	s.t.Fatalf("unknown request %q", name)
	return nil
}

func (s *scenario) indexOf(upstreams []Upstream, name string) int {
	i := slices.IndexFunc(upstreams, func(u Upstream) bool { return u.Name == name })
	if i < 0 {
		s.t.Fatalf("unknown upstream %q", name)
	}
	return i
}

func (s *scenario) addLimit(c command) {
	l, err := bucket.ParseLimit(strings.Join(c.args[1:], " "))
	must(s.t, err)
	d := Demand{
		Key: c.args[0], Limit: l, Name: c.args[0],
		Learn: c.text("learn") == "true", Estimate: c.text("counts") == "used", Initial: c.number("initial", 0),
	}
	if d.Estimate || l.Window == bucket.Concurrency {
		d.Reserve = bucket.MaxReserve
	}
	owners := c.list("at")
	for _, name := range owners {
		u := &s.upstreams[s.indexOf(s.upstreams, name)]
		u.Demands = append(u.Demands, len(s.limits))
	}
	if len(owners) == 0 {
		s.shared = append(s.shared, len(s.limits))
	}
	s.limits = append(s.limits, d)
}

func (s *scenario) join(c command) {
	call := Call{
		ID: ID{Node: c.text("node")}, Demands: slices.Clone(s.limits),
		Weight: int(c.number("weight", 0)), Low: c.text("low") == "true", Spare: float64(c.number("spare", 0)) / 100,
		Age: c.duration("age", 0), MaxWait: c.duration("wait", bucket.Never), MaxQueued: c.number("queue", 0),
	}
	call.Rejoined = call.Age > 0
	for i := range call.Demands {
		call.Demands[i].Cost = c.number(call.Demands[i].Name, 1)
	}
	only := c.list("only")
	for _, u := range s.upstreams {
		if len(only) == 0 || slices.Contains(only, u.Name) {
			u.Demands, u.Delay = slices.Concat(s.shared, u.Demands), c.duration("avoid-"+u.Name, 0)
			call.Upstreams = append(call.Upstreams, u)
		}
	}
	for _, name := range c.args {
		call.ID.Seq, call.Tenant = uint64(len(s.requests)), strings.TrimRight(name, "0123456789")
		s.requests = append(s.requests, &request{Call: call, name: name})
		s.scheduler.Join(s.now, call)
	}
}

func (s *scenario) feedback(c command) Feedback {
	scope, ok := map[string]Scope{"": OwnTenant, "all": AllTenants, "request": OwnCall}[c.text("scope")]
	if !ok {
		s.t.Fatal("unknown scope")
	}
	level := Level{HasLimit: c.options["limit"] != "", HasRemaining: c.options["remaining"] != ""}
	level.Limit, level.Remaining = c.number("limit", 0), c.number("remaining", 0)
	return Feedback{
		Rejected: c.verb == "throttle", Failed: c.verb == "fail", Scope: scope,
		RetryAfter: c.duration("retry", 0), Levels: []Level{level},
	}
}

// respond ends running requests with the upstream's response.
func (s *scenario) respond(c command) {
	f := s.feedback(c)
	for _, name := range c.args {
		r := s.request(name)
		if r.reserved == nil {
			s.t.Fatalf("%s is not running:\n%s", name, s.out)
		}
		used := make([]int64, len(r.Demands))
		for i, d := range r.Demands {
			used[i] = c.number(d.Name, d.Cost)
			if held := r.reserved[i]; held != nil {
				_, err := s.store.Settle(s.now, 0, &bucket.Settlement{Key: held.Key, ID: held.ID, Cost: used[i]})
				must(s.t, err)
			}
		}
		r.reserved = nil
		s.scheduler.Observe(s.now, r.ID, f)
		s.scheduler.Done(s.now, r.ID, used)
	}
}

// step carries out and prints effects, until they cause no further events.
func (s *scenario) step() {
	for range 1000 {
		e := s.scheduler.Step(s.now)
		s.wake = e.Wake
		for _, c := range e.Changes {
			s.printChange(c)
		}
		for _, r := range e.Charges {
			must(s.t, s.store.Overdraw(s.now, 0, &r))
			s.printf("%s is charged %d", r.Key, r.Cost)
		}
		s.peek(e.Peek)
		for _, turn := range e.Turns {
			s.check(turn)
		}
		for _, r := range e.Rejections {
			reasons := [...]string{Full: "queue full", TooLate: "too late", Paused: "paused", Unavailable: "unavailable"}
			s.printf("%s is rejected: %s, retry in %v", s.requests[r.ID.Seq].name, reasons[r.Reason], r.RetryAfter.Round(ms))
		}
		if len(e.Turns)+len(e.Peek) == 0 {
			return
		}
	}
	s.t.Fatalf("the scheduler is in a busy loop:\n%s", s.out)
}

// peek reads levels like cluster.Node.CheckAll, which reads no bucket if one limit denies everything.
func (s *scenario) peek(requests []bucket.Request) {
	levels := bucket.Denial(requests)
	for _, r := range requests[len(levels):] {
		d, err := s.store.Take(s.now, 0, &r)
		must(s.t, err)
		if s.now < s.failoverEnd {
			d = bucket.Decision{Degraded: true, Undecided: true}
		}
		levels = append(levels, d)
	}
	s.scheduler.Levels(s.now, levels)
}

func (s *scenario) printChange(c Change) {
	switch whom := cmp.Or(c.Tenant, "all"); c.Kind {
	case PauseBegan:
		s.printf("%s pauses %s for %v", c.Name, whom, c.Duration)
	case PauseEnded:
		s.printf("%s resumes %s", c.Name, whom)
	case LimitLowered:
		s.printf("%s is lowered to %v", c.Name, c.Limit)
	case LimitRestored:
		s.printf("%s is restored to %v", c.Name, c.Limit)
	}
}

// check charges the limits of the turn's upstream, as the request's node would.
func (s *scenario) check(turn Turn) {
	r := s.requests[turn.ID.Seq]
	if s.frozen != "" && r.ID.Node == s.frozen {
		s.printf("%s misses its turn", r.name)
		return
	}
	demands, details := s.shared, ""
	if len(r.Upstreams) > 0 {
		demands, details = r.Upstreams[turn.Upstream].Demands, " at "+r.Upstreams[turn.Upstream].Name
	}
	var items []store.Item
	reserved := map[int]*bucket.Request{}
	for _, i := range demands {
		check := r.Demands[i].Request
		check.Limit, check.Cost = turn.Grants[i].Limit, turn.Grants[i].Cost
		if check.Reserve > 0 {
			check.ID, reserved[i] = fmt.Sprint(r.ID.Seq, s.now), &check
		}
		if check.Cost != r.Demands[i].Cost {
			details += fmt.Sprintf(" with %s=%d", check.Key, check.Cost)
		}
		items = append(items, store.Item{Request: &check})
	}
	_, err := s.store.TakeAll(s.now, items, false)
	must(s.t, err)
	allowed, decisions := true, make([]bucket.Decision, len(r.Demands))
	for at, i := range demands {
		decisions[i] = items[at].Decision
		allowed = allowed && decisions[i].Allowed && turn.Grants[i].Limit.Window != bucket.DenyAll
	}
	s.scheduler.Checked(s.now, r.ID, allowed, decisions)
	if !allowed {
		s.printf("%s is denied at its turn", r.name)
		return
	}
	r.reserved = reserved
	s.printf("%s starts%s", r.name, details)
}
