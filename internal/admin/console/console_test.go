package console

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/ring"
)

// A round is one poll of all members. In a report, Boot identifies a run of the node, Holds is the
// bitmap of its partitions, and Unknown counts those whose spend was lost. A Told is an event with
// its description.

// A fakeNode returns scripted reports. The embedded node is not running.
type fakeNode struct {
	*cluster.Node
	polls   atomic.Int64
	reports func(round int64) []cluster.Report
	targets []uint16
	missing func() []ring.Member // may be nil
	outage  time.Duration
}

func newFakeNode(t *testing.T, reports func(round int64) []cluster.Report) *fakeNode {
	t.Helper()
	n, err := cluster.New(cluster.Config{Name: "a", Transport: clustertest.NewWires(clustertest.NewNet(1)).Transport("h")})
	if err != nil {
		t.Fatal(err)
	}
	return &fakeNode{Node: n, reports: reports, targets: []uint16{0, 0, 0, 0, 1, 1, 1, 1}}
}

func (f *fakeNode) Status() cluster.Status {
	s := cluster.Status{Node: "a", Label: "test", Ready: true, Policies: 1, Outage: f.outage}
	if f.missing != nil {
		s.Missing = f.missing()
	}
	for _, r := range f.reports(f.polls.Load()) {
		s.Members = append(s.Members, cluster.MemberStatus{ID: r.Node, Role: cluster.RoleHolder, Partitions: 4, Self: r.Node == "a"})
	}
	return s
}

func (f *fakeNode) Targets() ([]ring.Member, []uint16) { return []ring.Member{"a", "b"}, f.targets }

func (f *fakeNode) Reports(_ context.Context, q func(ring.Member) cluster.ReportQuery) ([]cluster.Report, error) {
	reports := f.reports(f.polls.Add(1))
	for i := range reports {
		if query := q(reports[i].Node); query.Boot == reports[i].Boot { // already delivered
			reports[i].Events = nil
		}
	}
	return reports, nil
}

func (f *fakeNode) Locate(string) (cluster.Place, error) {
	return cluster.Place{Partition: 3, Target: "a", Holder: "a", Heir: "b", Term: 1}, nil
}

func (f *fakeNode) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{Allowed: r.Cost < 5, Remaining: 5 - r.Cost, Node: "b"}, nil
}

// twoMembers reports 100 checks per second each. b takes over a's partitions in round 3.
func twoMembers(round int64) []cluster.Report {
	past := uint64(time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Milliseconds()) // since the synctest epoch
	a := cluster.Report{
		Node: "a", Boot: 1, Version: "v1", Role: cluster.RoleHolder, Ready: true, Deciding: true, Partitions: 4, Holds: []byte{0b00001111},
		Decisions: cluster.Decisions{Local: cluster.Count{Allowed: past * 75 / 1000, Denied: past * 25 / 1000}},
		Hot:       []cluster.HotKey{{Key: "user:1", Rate: 3}, {Key: "user:2", Rate: 9}},
		Events: []cluster.Event{
			{Seq: 1, Kind: cluster.EventJoined, Member: "b", Members: 2, At: time.Now()},
			{Seq: 2, Kind: cluster.EventHandedOver, Member: "b", Partitions: 4, At: time.Now()},
		},
	}
	b := a
	b.Node, b.Boot, b.Holds = "b", 2, []byte{0b11110000}
	b.Hot = []cluster.HotKey{{Key: "user:1", Rate: 7}}
	b.Events = []cluster.Event{
		{Seq: 1, Kind: cluster.EventJoined, Member: "a", Members: 2, At: time.Now()},
		{Seq: 2, Kind: cluster.EventTakenIn, Member: "a", Partitions: 4, At: time.Now()},
	}
	if round >= 3 {
		a.Holds, b.Holds, a.Partitions, b.Partitions = nil, []byte{0b11111111}, 0, 8
	}
	return []cluster.Report{a, b}
}

func newTestConsole(t *testing.T, f *fakeNode, admin bool) *Console {
	t.Helper()
	c, err := New(Config{Node: f, Admin: func(*http.Request) bool { return admin }, MaxListeners: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func get(c *Console, path string) (response *httptest.ResponseRecorder, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	w := httptest.NewRecorder()
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
	}()
	return w, func() { cancel(); <-done }
}

func decodeEvents[T any](t *testing.T, stream, name string) (all []T) {
	t.Helper()
	for _, m := range regexp.MustCompile(`(?m)^event: `+name+`\ndata: (.*)$`).FindAllStringSubmatch(stream, -1) {
		var one T
		if err := json.Unmarshal([]byte(m[1]), &one); err != nil {
			t.Fatal(err)
		}
		all = append(all, one)
	}
	return all
}

func TestStateHasLostSpending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := get(newTestConsole(t, newFakeNode(t, func(round int64) []cluster.Report {
			all := twoMembers(round)
			all[0].Unknown, all[1].Unknown, all[1].JournalFails = 1, 2, true
			return all
		}), false), "/console/state")
		time.Sleep(time.Second)
		stop()
		if !strings.Contains(w.Body.String(), `"unknown":3,"journal_fails":1`) {
			t.Errorf("the state is %s", w.Body)
		}
	})
}

// Reports merge into one state, and members are polled only while a client watches.
func TestLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeNode(t, twoMembers)
		c := newTestConsole(t, f, true)
		time.Sleep(time.Minute)
		if got := f.polls.Load(); got != 0 {
			t.Errorf("the members were polled %d times without viewers", got)
		}
		w, stop := get(c, "/console/live?back=10")
		time.Sleep(5500 * time.Millisecond)
		stop()
		states := decodeEvents[State](t, w.Body.String(), "state")
		if len(states) < 4 {
			t.Fatalf("%d states in 5.5 s: %s", len(states), w.Body)
		}
		last := states[len(states)-1]
		if got := last.Rates; got.Allowed < 140 || got.Allowed > 160 || got.Denied < 45 || got.Denied > 55 {
			t.Errorf("rates are %+v, want 150 allowed and 50 denied", got)
		}
		if len(last.Hot) != 2 || last.Hot[0].Key != "user:1" || last.Hot[0].Rate != 10 {
			t.Errorf("hot keys are %+v, want user:1 with 10 a second first", last.Hot)
		}
		if got := states[0].Rates.Sum(); got < 180 || got > 220 {
			t.Errorf("the first state has %v decisions a second, want 200", got)
		}
		if states[0].Moving != 0 || states[1].Moving != 4 || len(states[1].Moves) != 1 || states[1].Moves[0] != (Move{"a", "b", 4}) {
			t.Errorf("as b takes over: %d moving, moves %v, flows %v", states[1].Moving, states[1].Moves, states[1].Flows)
		}
		var kinds []string
		for _, batch := range decodeEvents[[]Told](t, w.Body.String(), "events") {
			for _, e := range batch {
				kinds = append(kinds, fmt.Sprintf("%s:%s", e.Node, e.Kind))
			}
		}
		if got := strings.Join(kinds, " "); got != "a:joined a:handed_over b:taken_in" {
			t.Errorf("events are %s, want the membership as a sees it, and what both did", got)
		}
		before := f.polls.Load()
		time.Sleep(linger + 5*time.Second)
		after := f.polls.Load()
		time.Sleep(time.Minute)
		if f.polls.Load() != after || after == before {
			t.Errorf("polled %d times with a viewer, %d a while after, %d a minute later", before, after, f.polls.Load())
		}
	})
}

func TestKeysAreForAdmins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, admin := range []bool{false, true} {
			f := newFakeNode(t, twoMembers)
			c := newTestConsole(t, f, admin)
			w, stop := get(c, "/console/live")
			time.Sleep(2 * time.Second)
			stop()
			if got := strings.Contains(w.Body.String(), "user:1"); got != admin {
				t.Errorf("admin %v: a key is in the stream: %v", admin, got)
			}
			post := func(path, kind, site, body string) int {
				r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
				r.Header.Set("Content-Type", kind)
				r.Header.Set("Sec-Fetch-Site", site)
				w := httptest.NewRecorder()
				c.ServeHTTP(w, r)
				return w.Code
			}
			key, check := `{"key":"user:1"}`, `{"key":"user:1","limit":"10/s","cost":1}`
			if !admin {
				if a, b := post("/console/key", "application/json", "same-origin", key), post("/console/check",
					"application/json", "same-origin", check); a != 403 || b != 403 {
					t.Errorf("a non-admin got %d and %d", a, b)
				}
				c.Close()
				time.Sleep(time.Minute)
				continue
			}
			for want, got := range map[string]int{
				"200 key":        post("/console/key", "application/json", "same-origin", key),
				"200 check":      post("/console/check", "application/json", "same-origin", check),
				"403 other site": post("/console/check", "application/json", "cross-site", check),
				"415 form":       post("/console/check", "text/plain", "same-origin", check),
				"400 no JSON":    post("/console/check", "application/json", "same-origin", "key"),
				"400 bad limit":  post("/console/check", "application/json", "same-origin", `{"key":"k","limit":"many"}`),
				"400 unknown":    post("/console/key", "application/json", "same-origin", `{"keys":["a"]}`),
				"400 large": post("/console/key", "application/json", "same-origin",
					`{"key":"`+strings.Repeat("k", maxBodyBytes)+`"}`),
				"405 wrong method": func() int { w, stop := get(c, "/console/key"); synctest.Wait(); stop(); return w.Code }(),
			} {
				if fmt.Sprint(got) != want[:3] {
					t.Errorf("%s: got %d", want, got)
				}
			}
			c.Close()
			time.Sleep(time.Minute)
		}
	})
}

// Close ends streams immediately, and MaxListeners is enforced.
func TestStreamsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestConsole(t, newFakeNode(t, twoMembers), false)
		one, stopOne := get(c, "/console/live")
		_, stopTwo := get(c, "/console/live?only=events")
		time.Sleep(time.Second)
		three, stopThree := get(c, "/console/live")
		time.Sleep(time.Second)
		stopThree()
		if three.Code != 503 || three.Header().Get("Retry-After") == "" {
			t.Errorf("the third of two got %d %s", three.Code, three.Body)
		}
		stopTwo()
		four, stopFour := get(c, "/console/state")
		time.Sleep(2 * time.Second)
		stopFour()
		if four.Code != 200 || !strings.Contains(four.Body.String(), `"label":"test"`) {
			t.Errorf("with room again: %d %s", four.Code, four.Body)
		}
		began := time.Now()
		c.Close()
		synctest.Wait()
		stopOne()
		if time.Since(began) > 0 || len(decodeEvents[string](t, one.Body.String(), "bye")) != 1 {
			t.Errorf("after Close it took %v, the stream ends with %q", time.Since(began), last(one.Body.String(), 60))
		}
		bad, stop := get(c, "/console/live?back=many")
		synctest.Wait()
		stop()
		if bad.Code != 400 {
			t.Errorf("back=many got %d", bad.Code)
		}
	})
}

func TestStreamEndsOnAdminRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var is atomic.Bool
		is.Store(true)
		c, err := New(Config{Node: newFakeNode(t, twoMembers), Admin: func(*http.Request) bool { return is.Load() }})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for _, path := range []string{"/console/live", "/console/live?only=events"} {
			w, stop := get(c, path)
			time.Sleep(3 * time.Second)
			is.Store(false)
			time.Sleep(heartbeat)
			stop()
			if bye := decodeEvents[string](t, w.Body.String(), "bye"); len(bye) != 1 || !strings.Contains(bye[0], "token") {
				t.Errorf("%s: the stream ends with %q", path, last(w.Body.String(), 90))
			}
			is.Store(true)
		}
	})
}

func last(s string, n int) string { return s[max(0, len(s)-n):] }

// The holder is shown as dead for as long as it counts toward the quorum.
func TestHolderMissingBeforeFirstPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, forgotten := newFakeNode(t, twoMembers), time.Now().Add(3*departedTTL)
		f.missing = func() []ring.Member {
			if time.Now().Before(forgotten) {
				return []ring.Member{"c"}
			}
			return nil
		}
		w, stop := get(newTestConsole(t, f, false), "/console/live")
		time.Sleep(5 * departedTTL)
		stop()
		states := decodeEvents[State](t, w.Body.String(), "state")
		for _, s := range states {
			if s.At.Before(forgotten) && (len(s.Members) != 3 || s.Members[2].ID != "c" || s.Members[2].Health != Dead) {
				t.Fatalf("at %v the members are %+v, want c as dead", s.At, s.Members)
			}
		}
		if last := states[len(states)-1]; len(last.Members) != 2 {
			t.Errorf("c is forgotten, and the members are %+v", last.Members)
		}
	})
}

func TestStateExplainsOutage(t *testing.T) {
	for outage, isShown := range map[time.Duration]bool{0: false, minOutage / 2: false, minOutage: true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeNode(t, twoMembers)
			f.outage, f.missing = outage, func() []ring.Member { return []ring.Member{"c", "d"} }
			w, stop := get(newTestConsole(t, f, false), "/console/live")
			time.Sleep(time.Second)
			stop()
			problem, fix := f.Status().DiagnoseOutage()
			got := decodeEvents[State](t, w.Body.String(), "state")[0].Outage
			if (got != nil) != isShown || isShown && *got != (Outage{problem, fix}) {
				t.Errorf("after %v without a quorum the state has %+v", outage, got)
			}
		})
	}
}

func TestLeaverWithVoteIsExplained(t *testing.T) {
	h := newHub(Config{}, nil)
	h.kinds["c"] = cluster.EventLeft
	var s State
	h.fillMembers(&s, cluster.Status{Missing: []ring.Member{"c"}}, nil)
	if m := s.Members[0]; m.Health != Left || !strings.Contains(m.Why, "kept its vote") {
		t.Errorf("the member is shown as %+v, want that it left and kept its vote", m)
	}
}

// An unresponsive member keeps its last partitions. A departed one is shown for a while.
func TestUnresponsiveAndDepartedMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeNode(t, func(round int64) []cluster.Report {
			all := twoMembers(min(round, 2))
			switch {
			case round >= 6:
				return all[:1]
			case round >= 4:
				all[1] = cluster.Report{Node: "b", Err: "peer did not respond in time", Silent: true}
			}
			return all
		})
		c := newTestConsole(t, f, false)
		w, stop := get(c, "/console/live")
		time.Sleep(time.Minute)
		stop()
		var health []string
		for _, s := range decodeEvents[State](t, w.Body.String(), "state") {
			word := "none"
			if len(s.Members) > 1 {
				word = string(s.Members[1].Health)
			}
			if word == string(Silent) && s.Unheld != 0 && strings.Contains(s.Members[1].Why, "in time") {
				t.Errorf("of a silent member's partitions %d are shown as held by nobody", s.Unheld)
			}
			if len(health) == 0 || health[len(health)-1] != word {
				health = append(health, word)
			}
		}
		if got := strings.Join(health, " "); got != "well silent dead none" {
			t.Errorf("b is shown as %s, want well silent dead none", got)
		}
	})
}

func TestPageIsSelfContained(t *testing.T) {
	c := newTestConsole(t, newFakeNode(t, twoMembers), false)
	fetch := func(path, tag string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		r.Header.Set("If-None-Match", tag)
		w := httptest.NewRecorder()
		c.ServeHTTP(w, r)
		return w
	}
	page := fetch("/console", "")
	if page.Code != 200 || !strings.Contains(page.Header().Get("Content-Security-Policy"), "default-src 'none'; script-src 'self'") {
		t.Fatalf("the page got %d with %v", page.Code, page.Header())
	}
	if again := fetch("/console", page.Header().Get("ETag")); again.Code != 304 || again.Body.Len() != 0 {
		t.Errorf("a conditional request got %d", again.Code)
	}
	if regexp.MustCompile(`(?i)<script(?:[^>]*[^e])?>[^<]|<style|\son\w+=|\sstyle=|javascript:`).Match(page.Body.Bytes()) {
		t.Error("the page has a script or a style in it")
	}
	elsewhere := regexp.MustCompile(`(?:https?:)?//[\w.-]+\.\w+`)
	named := regexp.MustCompile(`(?:console/static/|from "\./)([\w.-]+)"`)
	err := fs.WalkDir(files, "static", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		body, err := files.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range elsewhere.FindAll(bytes.ReplaceAll(body, []byte("http://www.w3.org/2000/svg"), nil), -1) {
			t.Errorf("%s names %s", path, m)
		}
		if bytes.Contains(body, []byte("innerHTML")) || bytes.Contains(body, []byte("insertAdjacent")) {
			t.Errorf("%s makes markup of text", path)
		}
		for _, m := range named.FindAllSubmatch(body, -1) {
			if w := fetch("/console/static/"+string(m[1]), ""); w.Code != 200 {
				t.Errorf("%s names %s, which got %d", path, m[1], w.Code)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	if w := fetch("/console/static/..%2fconsole.go", ""); w.Code == 200 {
		t.Error("a file is served that is not part of the page")
	}
}

func TestSentence(t *testing.T) {
	for kind, want := range map[cluster.EventKind]string{
		cluster.EventJoined:     "b joined, 3 members now",
		cluster.EventBack:       "b is back, 3 members now",
		cluster.EventDraining:   "b is leaving and handing off its partitions",
		cluster.EventLeft:       "b left, 3 members now",
		cluster.EventDead:       "b disappeared without leaving, 3 members now",
		cluster.EventPolicy:     "b uses policy 00ff",
		cluster.EventTakenIn:    "a received 16,384 partitions from b",
		cluster.EventHandedOver: "a handed 16,384 partitions to b",
		cluster.EventPromoted:   "a promoted its replicas of 16,384 partitions whose holder is gone",
		cluster.EventCold:       "a took over 16,384 partitions whose holder is gone, without a replica",
		cluster.EventFounded:    "a initialized 16,384 partitions with no previous holder",
		cluster.EventGivenUp:    "a gave up 16,384 partitions: b holds them with a higher term",
		cluster.EventFenced:     "a stopped deciding on 16,384 partitions: quorum lost",
		cluster.EventSilenced:   "a stopped deciding: quorum lost",
		cluster.EventHeard:      "a resumed deciding",
	} {
		got := Sentence(cluster.Event{Node: "a", Member: "b", Kind: kind, Members: 3, Partitions: 16384, Policy: "00ff"})
		if got != want {
			t.Errorf("%s: %q, want %q", kind, got, want)
		}
	}
}

func TestDrainingReason(t *testing.T) {
	for held, expected := range []string{"finishing requests", "handing off"} {
		if health, why := healthOf(&cluster.MemberStatus{Draining: true}, &cluster.Report{Partitions: held}); health != Draining ||
			!strings.HasPrefix(why, expected) {
			t.Errorf("with %d partitions: %v, %q, expected %q", held, health, why, expected)
		}
	}
}
