package peer

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Wait is its timeout for a silent peer, and MaxWait for a slow but live
// one. The step "back" (Peer.ResetBackoff) skips the reconnect backoff, and "freeze" acts like SIGSTOP.

// A scenario is a random event sequence for two nodes.
type scenario struct {
	buffer int // Config.MaxQueue
	steps  []step
}

type step struct {
	what    string
	wait    time.Duration // base timeout; also scales the pause
	maxWait time.Duration // maximum timeout
	count   int           // requests
	key     int           // key length
}

var stepKinds = []string{
	"ask", "ask", "ask", "ask", "ask", "pause", "pause", "freeze", "thaw", "thaw", "cut", "kill", "start", "start",
	"blackhole", "reachable",
	"back", "slow", "refuse", "welcome", "close", "new",
}

func drawScenario(t *rapid.T) scenario {
	s := scenario{buffer: rapid.SampledFrom([]int{1, 8, 64, 8192}).Draw(t, "queue")}
	for range rapid.IntRange(1, 40).Draw(t, "steps") {
		s.steps = append(s.steps, step{
			what:    rapid.SampledFrom(stepKinds).Draw(t, "what"),
			wait:    time.Duration(rapid.SampledFrom([]int{1, 3, 10, 50, 100, 101, 2000}).Draw(t, "wait")) * time.Millisecond,
			maxWait: time.Duration(rapid.SampledFrom([]int{0, 2, 55, 500}).Draw(t, "most")) * time.Millisecond,
			count:   rapid.SampledFrom([]int{1, 2, 10, 100}).Draw(t, "asks"),
			key:     rapid.SampledFrom([]int{20, 512}).Draw(t, "key"),
		})
	}
	return s
}

type scenarioRun struct {
	*testPair
	sent     int
	slow     atomic.Bool
	reject   atomic.Bool
	wg       sync.WaitGroup
	requests []*protocol.Request
	dones    []*atomic.Int32

	callerMu sync.Mutex // guards finished requests

	mu         sync.Mutex
	seen       map[string]int // guarded by mu; how often b received each key
	violations []string       // guarded by mu
}

func (s *scenarioRun) violation(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.violations = append(s.violations, fmt.Sprintf(format, args...))
}

func (s *scenarioRun) handler() protocol.Handler {
	return handler{
		hello: func(h protocol.Hello) error {
			if s.reject.Load() {
				return errors.New("not now")
			}
			return nil
		},
		respond: func(_ ring.Member, reqs []protocol.Request) {
			if s.slow.Load() {
				time.Sleep(20 * time.Millisecond)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			for i := range reqs {
				s.seen[strings.Clone(reqs[i].Checks[0].Request.Key)]++
			}
		},
	}
}

// Under any fault, each request completes exactly once, on time and with a documented error, and is
// delivered at most once.
func TestExactlyOnce(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := drawScenario(rt)
		var violations []string
		synctest.Test(t, func(t *testing.T) { violations = runScenario(t, s, nil) })
		if len(violations) > 0 {
			rt.Fatalf("%d violations, the first: %s", len(violations), violations[0])
		}
	})
}

// runScenario returns the violated guarantees. plant optionally injects a bug.
func runScenario(t *testing.T, s scenario, plant func(*scenarioRun)) []string {
	w := &scenarioRun{seen: map[string]int{}}
	w.testPair = newTestPair(t, Config{MaxQueue: s.buffer}, w.handler())
	if plant != nil {
		plant(w)
	}
	for _, step := range s.steps {
		w.apply(step)
	}
	if len(s.steps)%2 == 0 { // otherwise close under load
		time.Sleep(3 * time.Second)
	}
	w.host.thaw()
	w.a.Close()
	w.wg.Wait()
	w.b.Close()
	for i, n := range w.dones {
		if got := n.Load(); got != 1 || len(w.requests[i].Finished()) > 0 {
			w.violation("request %d was done %d times", i, int(got)+len(w.requests[i].Finished()))
		}
	}
	for key, n := range w.seen {
		if n != 1 {
			w.violation("%.8s was delivered %d times", key, n)
		}
	}
	return w.violations
}

func (s *scenarioRun) apply(x step) {
	switch x.what {
	case "ask":
		for range x.count {
			s.sendOne(x)
		}
	case "pause":
		time.Sleep(x.wait)
	case "freeze":
		s.host.freeze()
	case "thaw":
		s.host.thaw()
	case "cut":
		s.host.closeConns()
	case "kill":
		s.kill()
	case "start":
		s.kill()
		s.start(s.handler())
	case "blackhole", "reachable":
		s.host.setBlackholed(x.what == "blackhole")
	case "back":
		s.peer.ResetBackoff()
	case "slow":
		s.slow.Store(!s.slow.Load())
	case "refuse", "welcome":
		s.reject.Store(x.what == "refuse")
	case "close":
		s.peer.Close()
	case "new":
		s.peer = s.a.Peer("b", "b")
	}
	if x.wait%2 == 0 {
		time.Sleep(x.wait / 10)
	}
}

var knownErrors = []error{
	nil, protocol.ErrPeerLost, protocol.ErrPeerSilent, protocol.ErrPeerBusy, protocol.ErrPeerRefused, protocol.ErrPeerShutdown,
}

// sendOne sends a request and modifies it once done, as a caller may.
func (s *scenarioRun) sendOne(x step) {
	req := newRequest(fmt.Sprintf("%08d", s.sent)+strings.Repeat("k", x.key-8), x.wait)
	req.MaxWait = x.maxWait
	done := new(atomic.Int32)
	s.sent++
	s.requests, s.dones = append(s.requests, req), append(s.dones, done)
	start := time.Now()
	s.peer.Send(req)
	s.wg.Go(func() {
		<-req.Finished()
		done.Add(1)
		if took := time.Since(start); took > max(x.wait, x.maxWait)+tick {
			s.violation("a request with Wait %v and Most %v was done after %v", x.wait, x.maxWait, took)
		}
		if !isKnown(req.Err) {
			s.violation("a request ended with %v", req.Err)
		}
		if req.Err == nil && (req.Response.Holder != "b" || !req.Checks[0].Decision.Allowed) {
			s.violation("a request without an error has the response %+v", req.Response)
		}
		// The race detector catches any late access.
		s.callerMu.Lock()
		defer s.callerMu.Unlock()
		req.Checks[0].Request.Key = "mine"
		req.Response, req.Wait, req.MaxWait, req.Err = protocol.Response{}, 0, 0, nil
	})
}

func isKnown(err error) bool {
	for _, k := range knownErrors {
		if errors.Is(err, k) {
			return true
		}
	}
	return false
}

func TestExactlyOnceFindsPlantedBugs(t *testing.T) {
	for name, bug := range map[string]func(*scenarioRun, protocol.Peer, *protocol.Request){
		"done 2 times": func(w *scenarioRun, _ protocol.Peer, req *protocol.Request) {
			req.Done(protocol.ErrPeerLost)
			time.AfterFunc(time.Second, func() {
				w.callerMu.Lock() // otherwise the race detector would find the bug first
				defer w.callerMu.Unlock()
				req.Done(protocol.ErrPeerLost)
			})
		},
		"was done after": func(_ *scenarioRun, _ protocol.Peer, req *protocol.Request) {
			time.AfterFunc(req.Wait+2*tick, func() { req.Done(protocol.ErrPeerSilent) })
		},
		"ended with": func(_ *scenarioRun, _ protocol.Peer, req *protocol.Request) { req.Done(errors.New("some error")) },
		"was delivered 2 times": func(_ *scenarioRun, p protocol.Peer, req *protocol.Request) {
			p.Send(newRequest(req.Checks[0].Request.Key, req.Wait))
			p.Send(req)
		},
		"has the response": func(_ *scenarioRun, _ protocol.Peer, req *protocol.Request) { req.Done(nil) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := scenario{buffer: 10, steps: []step{{what: "ask", wait: time.Second, count: 2, key: 20}, {what: "pause"}}}
			violations := runScenario(t, s, func(w *scenarioRun) { w.peer = buggyPeer{w.peer, w, bug} })
			if len(violations) == 0 || !strings.Contains(violations[0], name) {
				t.Errorf("the violations found in a peer with a bug are %q, want %q", violations, name)
			}
		})
	}
}

type buggyPeer struct {
	protocol.Peer
	w   *scenarioRun
	bug func(*scenarioRun, protocol.Peer, *protocol.Request)
}

func (p buggyPeer) Send(req *protocol.Request) { p.bug(p.w, p.Peer, req) }
