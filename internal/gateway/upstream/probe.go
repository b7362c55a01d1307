package upstream

import (
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/admit/verdict"
)

const (
	// The pause between two probes of an upstream doubles within these bounds.
	minProbePause = 500 * time.Millisecond
	maxProbePause = 3 * time.Second

	// headStart lets other tenants probe before that of the last probe, which may have provoked
	// its failure. Waiting requests look for a free probe this often.
	headStart = 500 * time.Millisecond
)

// A prober keeps failing health checks from stopping a scheduled route, because the checks may be
// wrong. While they fail at all upstreams that a request may use, one request at a time is sent
// anyway, as a probe. After a good response, that upstream takes any number of requests.
//
// Like health itself, probes are local to a node. A prober implements verdict.Prober, and is safe
// for concurrent use.
type prober struct {
	pool *Pool

	mu     sync.Mutex
	states []probeState // by upstream; guarded by mu
}

// A probeState matters only while its upstream's check fails.
type probeState struct {
	checkStatus int  // of the last check; 0 if it got no response
	isServing   bool // requests succeed although the check fails

	running   *probe // may be nil
	pause     time.Duration
	notBefore time.Time // of the next probe
	tenant    string    // of the latest probe
}

type probe struct{ began time.Time }

// An access is what a request may do at an upstream.
type access uint8

const (
	open access = iota
	probeOnly
	closed
)

// failing returns the upstreams whose last check failed.
func (p *prober) failing() verdict.UpstreamSet {
	return p.pool.matching(func(u *Server) bool { return u.unhealthy.Load() })
}

// accessAt requires mu.
func (p *prober) accessAt(now time.Time, c verdict.Candidate) access {
	u, state := p.pool.all[c.Upstream], &p.states[c.Upstream]
	switch {
	case u.isUnreachable(now):
		return closed
	case !u.unhealthy.Load():
		return open
	case !c.Eligible.Minus(p.failing()).IsEmpty():
		return closed
	case p.serves(now, state):
		return open
	case now.Before(state.nextProbe(c.Tenant)) || state.isProbed(now, p.pool.Route.Timeout):
		return closed
	}
	for i := range p.states {
		if c.Eligible.Has(i) && p.states[i].isProbed(now, p.slowProbe()) {
			return closed
		}
	}
	return probeOnly
}

// slowProbe is how long a probe holds up other upstreams. It leaves waiting requests time to use them.
func (p *prober) slowProbe() time.Duration { return p.pool.Route.Queue.Wait / 2 }

func (s *probeState) nextProbe(tenant string) time.Time {
	if tenant == s.tenant {
		return s.notBefore.Add(headStart)
	}
	return s.notBefore
}

// isProbed reports whether a probe is running that is younger than maxAge.
func (s *probeState) isProbed(now time.Time, maxAge time.Duration) bool {
	return s.running != nil && now.Sub(s.running.began) < maxAge
}

// isUp reports whether the upstream rejects the check itself, as with 401 or 404.
func (s *probeState) isUp() bool {
	return s.checkStatus != 0 && s.checkStatus < http.StatusInternalServerError
}

// serves reports whether requests disprove the failing check. If the upstream is up, a slow probe
// is just a long call.
func (p *prober) serves(now time.Time, s *probeState) bool {
	return s.isServing || s.isUp() && s.running != nil && !s.isProbed(now, p.slowProbe())
}

func (p *prober) access(c verdict.Candidate) access {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accessAt(time.Now(), c)
}

// IsDown implements verdict.Prober.
func (p *prober) IsDown(c verdict.Candidate) bool { return p.access(c) != open }

// MayProbe implements verdict.Prober.
func (p *prober) MayProbe(c verdict.Candidate) bool { return p.access(c) == probeOnly }

// Enter implements verdict.Prober.
func (p *prober) Enter(c verdict.Candidate) (endProbe func(), ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if a := p.accessAt(now, c); a != probeOnly {
		return nil, a == open
	}
	state, own := &p.states[c.Upstream], &probe{began: now}
	state.running, state.tenant = own, c.Tenant
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if state.running == own {
			state.running = nil
		}
	}, true
}

// unproven returns the upstreams that a request must not fail over to, because it would probe them out of turn.
func (p *prober) unproven(eligible verdict.UpstreamSet) (set verdict.UpstreamSet) {
	if !eligible.Minus(p.failing()).IsEmpty() {
		return set
	}
	for i := range p.pool.all {
		if p.IsDown(verdict.Candidate{Upstream: i, Eligible: eligible}) {
			set = set.Union(verdict.UpstreamSetOf(i))
		}
	}
	return set
}

// onCheck records the status of a health check. A new one outdates what requests have shown.
func (p *prober) onCheck(upstream, status int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := &p.states[upstream]; s.checkStatus != status {
		s.checkStatus, s.isServing, s.pause = status, false, 0
	}
}

// Evidence is what an attempt shows about its upstream.
type evidence uint8

const (
	inconclusive evidence = iota // the request or its client may be the cause
	serving
	rejectedRequest // a 4xx other than a rate limit
	outage
)

// onAttempt records an attempt that began while the upstream's check failed. It returns the pause
// before the next probe.
func (p *prober) onAttempt(now time.Time, upstream int, e evidence, isProbe bool) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.states[upstream]
	if e == rejectedRequest {
		e = inconclusive
		if s.isUp() { // otherwise one caller's bad requests would hold up everyone
			e = serving
		}
	}
	if e != inconclusive {
		s.isServing = e == serving
	}
	switch {
	case e == serving:
		s.pause = 0
	case isProbe:
		s.pause = min(max(2*s.pause, minProbePause), maxProbePause)
		s.notBefore = now.Add(s.pause)
	}
	return s.pause
}
