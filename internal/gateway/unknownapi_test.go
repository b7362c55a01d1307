package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/gateway"
)

// A scriptedCluster is three gateways in front of an upstream with scripted responses.
type scriptedCluster struct {
	t        *testing.T
	gateways []*fixture
	turn     int
	team     string     // sent as X-Team
	lines    syncBuffer // the access logs

	mu       sync.Mutex
	response []string // guarded by mu
}

// These response chunks control the upstream.
const (
	pause   = "pause"
	hang    = "silence"
	failure = "failure" // sets the status 400
)

func (s *scriptedCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	s.mu.Lock()
	reply := s.response
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	if strings.HasPrefix(reply[0], "data:") {
		w.Header().Set("Content-Type", "text/event-stream")
	}
	for _, piece := range reply {
		switch piece {
		case pause:
			time.Sleep(300 * time.Millisecond)
		case failure:
			w.WriteHeader(http.StatusBadRequest)
		case hang:
			<-r.Context().Done()
		default:
			_, _ = io.WriteString(w, piece)
			if len(reply) > 1 {
				_ = http.NewResponseController(w).Flush()
			}
		}
	}
}

// newScriptedCluster adds the limit "tokens", a daily quota of a million per user.
func newScriptedCluster(t *testing.T, top, limits, route string) *scriptedCluster {
	t.Helper()
	s, c := &scriptedCluster{t: t}, startCluster(t, "a", "b", "c")
	text := fmt.Sprintf(`%s
identities: {header: {id: X-User}}
trusted_proxies: [192.0.2.0/24]
limits:
  tokens: {key: identity.id, unit: llm_tokens, limit: quota 1000000 per day}
  %s
routes:
  all: {kind: openai, upstreams: ["http://up"], %s}
`, top, limits, route)
	for _, name := range []string{"a", "b", "c"} {
		s.gateways = append(s.gateways,
			newFixtureAt(t, c.Node(name), text, hosts{"up": s}, func(c *gateway.Config) { c.AccessLog = &s.lines }))
	}
	return s
}

// next sets the upstream's response and picks a gateway round-robin.
func (s *scriptedCluster) next(reply []string) *fixture {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.response = reply
	s.turn++
	return s.gateways[s.turn%len(s.gateways)]
}

// send sends ann's request, such as "GET /path", and returns the status.
func (s *scriptedCluster) send(request, body string, reply ...string) int {
	s.t.Helper()
	return s.sendAs("ann", request, body, reply...)
}

func (s *scriptedCluster) sendAs(user, request, body string, reply ...string) int {
	s.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	kind := "application/json"
	if strings.HasPrefix(body, "--B") {
		kind = "multipart/form-data; boundary=B"
	}
	res, _ := s.next(reply).do(method, path, body, "X-User", user, "X-Team", s.team, "Content-Type", kind)
	return res.StatusCode
}

func (s *scriptedCluster) disconnectAfter(events int, path, body string, reply ...string) {
	s.t.Helper()
	r := s.next(reply)
	res, err := r.client.Do(r.request("POST", path, body, "X-User", "ann"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()
	for lines := bufio.NewScanner(res.Body); events > 0 && lines.Scan(); {
		if lines.Text() == "" {
			events--
		}
	}
}

// spent returns a daily quota's consumed tokens, given its name and key parts.
func (s *scriptedCluster) spent(parts ...string) int64 {
	s.t.Helper()
	time.Sleep(3 * time.Second) // wait for settlements
	key := ""
	for _, part := range parts {
		key += fmt.Sprintf("%d:%s", len(part), part)
	}
	d, err := s.gateways[0].node.Peek(s.t.Context(), key, bucket.MustParseLimit("quota 1000000 per day"))
	if err != nil {
		s.t.Fatal(err)
	}
	return 1_000_000 - d.Remaining
}

// wantSpent checks ann's total.
func (s *scriptedCluster) wantSpent(after string, tokens int64) {
	s.t.Helper()
	if got := s.spent("tokens", "ann"); got != tokens {
		s.t.Errorf("after %s ann has spent %d, want %d", after, got, tokens)
	}
}

func sse(texts ...string) string { return "data: " + strings.Join(texts, "\n\ndata: ") + "\n\n" }

func usageJSON(in, out int) string { return fmt.Sprintf(`{"tokensIn":%d,"tokensOut":%d}`, in, out) }

// The generic rules of package llm meter an unknown API correctly, across gateways.
func TestUnknownAPIIsMetered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "", "limits: [tokens]")

		// Usage is found at any depth.
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, `{"verdict":{"id":"same","ledger":{"brainUsage":`+usageJSON(10, 90)+`}}}`)
		s.wantSpent("a call with nested usage", 100)
		s.send("POST /oracle/v7/ponder",
			`{"riddle":"why"}`, `{"verdict":{"id":"same","usage":`+usageJSON(10, 90)+`,"librarian_usage":`+usageJSON(50, 50)+`}}`)
		s.wantSpent("a call with the same ID, and with a tool", 300)
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`,
			sse(`{"bit":{"says":"well then"},"meter":{"usage":`+usageJSON(900, 900)+`}}`,
				`{"last":{"meter":{"usage":`+usageJSON(40, 60)+`}}}`))
		s.wantSpent("a stream whose last report is lower", 400)
		s.send("POST /oracle/v7/ponder", `{"riddle":"why","n":2}`,
			sse(`{"voice":{"index":0,"usage":`+usageJSON(20, 30)+`}}`, `{"voice":{"index":1,"usage":`+usageJSON(20, 30)+`}}`))
		s.wantSpent("a stream with two choices", 500)

		// An error without output is free.
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, sse(`{"kind":"begun"}`, `{"trouble":{"error":{"says":"too many riddles"}}}`))
		s.wantSpent("an error", 500)

		// No path is assumed free.
		s.send("POST /oracle/v7/tokenize", `{"riddle":"why"}`, `{"usage":`+usageJSON(70, 30)+`}`)
		s.wantSpent("usage at a path that is free elsewhere", 600)

		// A job that outlives its call.
		s.send("POST /oracle/v7/quests", `{"prompt":"go","limits":{"maxOutputTokens":5000}}`, `{"quest":{"id":"q7","state":"QUEUED"}}`)
		s.wantSpent("the start of a job, by its estimate", 600+13+5000)
		done := `{"quest":{"id":"q7","state":"DONE","bill":{"usage":` + usageJSON(100, 300) + `}}}`
		s.sendAs("bob", "GET /oracle/v7/quests/q7", "", done)
		s.wantSpent("another caller's read of it", 5613)
		s.send("GET /oracle/v7/quests/q7", "", done)
		s.send("GET /oracle/v7/quests", "", `{"all":[`+done+`,`+strings.ReplaceAll(done, "q7", "q8")+`]}`)
		s.send("POST /oracle/v7/quests/q7:archive", `{}`, done)
		s.wantSpent("three reads of its result", 1000)

		// A session, which is known only by its path.
		total := func(tokens int) string {
			return `{"id":"m1","name":"a b","usage":` + usageJSON(tokens/2, tokens/2) + `}`
		}
		s.send("POST /oracle/v7/minds/m1", `{"name":"a b"}`, total(2000))
		s.wantSpent("a new name for an unknown session", 1000)
		s.send("POST /oracle/v7/minds/m1/whispers", `{"whisper":"think"}`, `{}`)
		turn := `{"thought":{"id":"t1","usage":` + usageJSON(1000, 1000) + `}}`
		s.send("GET /oracle/v7/minds/m1/echoes", "", sse(turn))
		s.send("GET /oracle/v7/minds/m1/echoes", "", sse(turn, strings.ReplaceAll(turn, "t1", "t2")))
		s.wantSpent("two turns, one of which was read twice", 5000)
		s.send("POST /oracle/v7/minds/m1/debate", `{"whisper":"now"}`, `{"id":"t3","usage":`+usageJSON(500, 500)+`}`)
		for range 3 {
			s.send("POST /oracle/v7/minds/m1", `{"name":"a b"}`, total(5500))
		}
		s.wantSpent("a third turn, and three new names with the sum of all", 6500)
		if got := s.spent("tokens", "bob"); got != 0 {
			t.Errorf("bob has spent %d on a read of ann's job", got)
		}
	})
}

// An unknown POST reserves by body size and requested output, so concurrent calls cannot exceed a limit.
func TestUnknownCallsReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "small: {unit: llm_tokens, limit: quota 100}", "limits: [tokens, small]")
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, chatUsage(90, 9))
		for body, want := range map[string]int{`{}`: 200, `{"riddle":"why"}`: 429, `{"a":{"max_tokens":1}}`: 429} {
			time.Sleep(time.Second) // costs above the estimate settle after the response
			if got := s.send("POST /oracle/v7/ponder", body, `{}`); got != want {
				t.Errorf("%s with 1 token left: status %d, want %d", body, got, want)
			}
		}
	})
}
