package upstream

import (
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
)

const (
	// avoidAfter failures without a success in between make requests avoid a server.
	avoidAfter = 3

	// An avoided server gets a probe once minProbeGap has passed and probeEvery requests have avoided
	// it, and under light traffic after maxProbeGap.
	probeEvery  = 40
	minProbeGap = time.Second
	maxProbeGap = 30 * time.Second
)

// A Caller identifies the sender of a request: by its ID, or else by its address.
type Caller struct {
	ID      string
	Address netip.Addr
}

// A failureStreak steers requests away from a server that keeps failing. Such a server often fails
// quickly, and would otherwise look the least busy.
//
// One caller can provoke failures, so only that caller avoids the server until a second one is
// affected. Routes with a scheduler leave this to it. The zero value has no failures, and is safe for
// concurrent use. Only record requires a streak that is not nil.
type failureStreak struct {
	length atomic.Int64 // since the last success; changed under mu

	mu       sync.Mutex
	caller   Caller    // of the first failure; guarded by mu
	isShared bool      // all callers are affected; guarded by mu
	triedAt  time.Time // of the last failure or probe; guarded by mu
	avoided  int       // requests since then; guarded by mu
}

// record notes the outcome of an attempt. It reports whether avoiding the server begins or ends.
func (f *failureStreak) record(class feedback.Outcome, caller Caller) (begins, ends bool) {
	if !class.IsUnhealthy() && (class != feedback.Served || f.length.Load() == 0) {
		return false, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if class == feedback.Served {
		return false, f.length.Swap(0) >= avoidAfter
	}
	length := f.length.Add(1)
	if length == 1 {
		f.caller, f.isShared = caller, false
	}
	f.isShared = f.isShared || caller != f.caller || class == feedback.Unsent
	f.triedAt, f.avoided = time.Now(), 0
	return length == avoidAfter, false
}

// avoids reports whether a request should prefer other servers. If mayProbe is set, it counts the request
// toward the next probe.
func (f *failureStreak) avoids(now time.Time, caller Caller, mayProbe bool) bool {
	if f == nil || f.length.Load() < avoidAfter {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isShared && caller != f.caller {
		return false
	}
	if !mayProbe { // a retry may be the request's last chance
		return true
	}
	f.avoided++
	gap := now.Sub(f.triedAt)
	return gap < maxProbeGap && (gap < minProbeGap || f.avoided < probeEvery)
}

// onPicked makes a probe postpone the next one.
func (f *failureStreak) onPicked(now time.Time, caller Caller) {
	if f == nil || f.length.Load() < avoidAfter {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isShared || caller == f.caller {
		f.triedAt, f.avoided = now, 0
	}
}

// A healthRecord is where one attempt's outcome goes, so that later requests can avoid a failing
// server. It may be used after the request has ended.
type healthRecord struct {
	pool     *Pool
	server   *Server
	failures *failureStreak // nil if there is no other server
	caller   Caller
}

func (s *sender) healthOf(u *Server) healthRecord {
	h := healthRecord{pool: s.pool, server: u, caller: s.options.Caller}
	if s.tracksModels() {
		h.failures = &u.models.use(s.options.Model, time.Now()).failures
	} else if len(s.pool.all) > 1 {
		h.failures = &u.failures
	}
	return h
}

func (h healthRecord) record(class feedback.Outcome, cause string) {
	if h.failures == nil {
		return
	}
	switch begins, ends := h.failures.record(class, h.caller); {
	case begins:
		h.pool.warn.Log("upstream keeps failing; preferring others", cause, "route", h.pool.Route.Name, "upstream", h.server.id())
	case ends:
		h.pool.Logger.Info("upstream has recovered", "route", h.pool.Route.Name, "upstream", h.server.id())
	}
}

// failureOf describes a failed attempt for the log.
func failureOf(res *http.Response, err error) string {
	if err != nil {
		return causeOf(err)
	}
	if code := res.Header.Get("Grpc-Status"); code != "" {
		return "gRPC status " + strconv.Quote(code[:min(len(code), 4)])
	}
	return "status " + strconv.Itoa(res.StatusCode)
}
