package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/gateway"
)

// A scripted is a fleet of three gateways before an upstream that gives the answers that a test tells it to.
type scripted struct {
	t     *testing.T
	rigs  []*rig
	turn  int
	team  string  // sent as X-Team
	lines logText // the access logs

	mu     sync.Mutex
	answer []string // guarded by mu
}

// pause, as a piece of an answer, makes the upstream wait for a moment, and silence until the request ends.
const (
	pause   = "pause"
	silence = "silence"
	failure = "failure" // sets the status 400
)

// ServeHTTP sends the answer. It is a stream if it begins like one.
func (s *scripted) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	s.mu.Lock()
	answer := s.answer
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	if strings.HasPrefix(answer[0], "data:") {
		w.Header().Set("Content-Type", "text/event-stream")
	}
	for _, piece := range answer {
		switch piece {
		case pause:
			time.Sleep(300 * time.Millisecond) // of the bubble's clock
		case failure:
			w.WriteHeader(http.StatusBadRequest)
		case silence:
			<-r.Context().Done()
		default:
			_, _ = io.WriteString(w, piece)
			if len(answer) > 1 {
				_ = http.NewResponseController(w).Flush()
			}
		}
	}
}

// newScripted returns a fleet with the given limits and route. The limit `tokens` is a daily quota of a million for each user.
func newScripted(t *testing.T, top, limits, route string) *scripted {
	t.Helper()
	s, c := &scripted{t: t}, clustertest.Start(t, "a", "b", "c")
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
		s.rigs = append(s.rigs, newRigAt(t, c.Node(name), text, hosts{"up": s}, func(c *gateway.Config) { c.AccessLog = &s.lines }))
	}
	return s
}

// next makes answer the upstream's answer, and returns the next gateway in turn.
func (s *scripted) next(answer []string) *rig {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
	s.turn++
	return s.rigs[s.turn%len(s.rigs)]
}

// send sends ann's request, such as "GET /path", and returns the status.
func (s *scripted) send(request, body string, answer ...string) int {
	s.t.Helper()
	return s.sendAs("ann", request, body, answer...)
}

// sendAs is send for any user.
func (s *scripted) sendAs(user, request, body string, answer ...string) int {
	s.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	kind := "application/json"
	if strings.HasPrefix(body, "--B") {
		kind = "multipart/form-data; boundary=B"
	}
	res, _ := s.next(answer).do(method, path, body, "X-User", user, "X-Team", s.team, "Content-Type", kind)
	return res.StatusCode
}

// leaveAfter sends ann's call, and disconnects after that many events.
func (s *scripted) leaveAfter(events int, path, body string, answer ...string) {
	s.t.Helper()
	r := s.next(answer)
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

// spent returns the tokens that a daily quota of a million has lost. parts are the limit's name and the parts of its key.
func (s *scripted) spent(parts ...string) int64 {
	s.t.Helper()
	time.Sleep(3 * time.Second) // of the bubble's clock, for settlements
	key := ""
	for _, part := range parts {
		key += fmt.Sprintf("%d:%s", len(part), part)
	}
	d, err := s.rigs[0].node.Peek(s.t.Context(), key, bucket.MustParseLimit("quota 1000000 per day"))
	if err != nil {
		s.t.Fatal(err)
	}
	return 1_000_000 - d.Remaining
}

// want fails the test unless ann has spent that many tokens in all.
func (s *scripted) want(after string, tokens int64) {
	s.t.Helper()
	if got := s.spent("tokens", "ann"); got != tokens {
		s.t.Errorf("after %s ann has spent %d, want %d", after, got, tokens)
	}
}

// sse returns server-sent events, one for each text.
func sse(texts ...string) string { return "data: " + strings.Join(texts, "\n\ndata: ") + "\n\n" }

// used returns a usage with the given tokens.
func used(in, out int) string { return fmt.Sprintf(`{"tokensIn":%d,"tokensOut":%d}`, in, out) }

// An API that the gateway has never seen is charged right by the rules alone. Each request goes to another gateway.
func TestInventedAPI(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newScripted(t, "", "", "limits: [tokens]")

		// Rule 2: usage is found wherever it stands.
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, `{"verdict":{"id":"same","ledger":{"brainUsage":`+used(10, 90)+`}}}`)
		s.want("a call with nested usage", 100)
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, `{"verdict":{"id":"same","usage":`+used(10, 90)+`,"librarian_usage":`+used(50, 50)+`}}`)
		s.want("a call with the same ID, and with a tool", 300)
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`,
			sse(`{"bit":{"says":"well then"},"meter":{"usage":`+used(900, 900)+`}}`, `{"last":{"meter":{"usage":`+used(40, 60)+`}}}`))
		s.want("a stream whose last report is lower", 400)
		s.send("POST /oracle/v7/ponder", `{"riddle":"why","n":2}`,
			sse(`{"voice":{"index":0,"usage":`+used(20, 30)+`}}`, `{"voice":{"index":1,"usage":`+used(20, 30)+`}}`))
		s.want("a stream with two choices", 500)

		// Rule 4: an error without output is free.
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, sse(`{"kind":"begun"}`, `{"trouble":{"error":{"says":"too many riddles"}}}`))
		s.want("an error", 500)

		// Rule 3: no path is free on its name.
		s.send("POST /oracle/v7/tokenize", `{"riddle":"why"}`, `{"usage":`+used(70, 30)+`}`)
		s.want("usage at a path that is free elsewhere", 600)

		// Rule 1: a job that outlives its call.
		s.send("POST /oracle/v7/quests", `{"prompt":"go","limits":{"maxOutputTokens":5000}}`, `{"quest":{"id":"q7","state":"QUEUED"}}`)
		s.want("the start of a job, by its estimate", 600+13+5000)
		done := `{"quest":{"id":"q7","state":"DONE","bill":{"usage":` + used(100, 300) + `}}}`
		s.sendAs("bob", "GET /oracle/v7/quests/q7", "", done)
		s.want("another caller's look at it", 5613)
		s.send("GET /oracle/v7/quests/q7", "", done)
		s.send("GET /oracle/v7/quests", "", `{"all":[`+done+`,`+strings.ReplaceAll(done, "q7", "q8")+`]}`)
		s.send("POST /oracle/v7/quests/q7:archive", `{}`, done)
		s.want("three looks at its result", 1000)

		// Rule 1: a session, which is known only by its path.
		total := func(tokens int) string { return `{"id":"m1","name":"a b","usage":` + used(tokens/2, tokens/2) + `}` }
		s.send("POST /oracle/v7/minds/m1", `{"name":"a b"}`, total(2000))
		s.want("a new name for an unknown session", 1000)
		s.send("POST /oracle/v7/minds/m1/whispers", `{"whisper":"think"}`, `{}`)
		turn := `{"thought":{"id":"t1","usage":` + used(1000, 1000) + `}}`
		s.send("GET /oracle/v7/minds/m1/echoes", "", sse(turn))
		s.send("GET /oracle/v7/minds/m1/echoes", "", sse(turn, strings.ReplaceAll(turn, "t1", "t2")))
		s.want("two turns, one of which was read twice", 5000)
		s.send("POST /oracle/v7/minds/m1/debate", `{"whisper":"now"}`, `{"id":"t3","usage":`+used(500, 500)+`}`)
		for range 3 {
			s.send("POST /oracle/v7/minds/m1", `{"name":"a b"}`, total(5500))
		}
		s.want("a third turn, and three new names with the sum of all", 6500)
		if got := s.spent("tokens", "bob"); got != 0 {
			t.Errorf("bob has spent %d on a look at ann's job", got)
		}
	})
}

// An unknown POST reserves by the size of its body and by the output that it names, so that calls at once cannot pass a limit.
func TestUnknownCallsReserve(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newScripted(t, "", "small: {unit: llm_tokens, limit: quota 100}", "limits: [small]")
		s.send("POST /oracle/v7/ponder", `{"riddle":"why"}`, chatUsage(90, 9))
		for body, want := range map[string]int{`{}`: 200, `{"riddle":"why"}`: 429, `{"a":{"max_tokens":1}}`: 429} {
			time.Sleep(time.Second) // of the bubble's clock: a cost above the estimate is settled after the response
			if got := s.send("POST /oracle/v7/ponder", body, `{}`); got != want {
				t.Errorf("%s with 1 token left: status %d, want %d", body, got, want)
			}
		}
	})
}
