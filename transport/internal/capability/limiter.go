package capability

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/limit"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/internal/unchecked"
)

// An Op is an operation of a limiter, or a set of them.
type Op uint16

// The operations that ports ask about.
const (
	Block Op = 1 << iota
	Charge
	Check
	CheckEach
	CheckLeft
	Drain
	GiveBack
	Look
	Settle
	scheduling // see Limiter.Scheduler
)

// loss returns the method of op, and what a port that needs it loses without it.
func (op Op) loss() (method, effect string) {
	loss := map[Op][2]string{
		Charge:     {"Charge", "costs that were already incurred are charged only within the limit"},
		CheckLeft:  {"CheckLeft", "requests without a cost may be rejected while a holder is late"},
		Drain:      {"Drain", "keys that exceeded their limit escape its key cap until their next request"},
		GiveBack:   {"GiveBack", "unserved requests and overestimated costs are not refunded"},
		Look:       {"Look", "budget rejections do not separate spent from reserved amounts"},
		scheduling: {"Scheduler", "queued requests are ordered per process, not across the cluster"},
	}[op]
	return loss[0], loss[1]
}

// A Limiter has every operation of a port's limiter. Those that the limiter lacks are methods of
// fallback, except for the first five, which are nil: a port's own interface requires them, or the
// port asks Has. A Limiter is safe for concurrent use.
type Limiter struct {
	checker
	allChecker
	settler
	resetter
	statusReporter

	BatchChecker
	Blocker
	Charger
	Drainer
	Explainer
	LeftChecker
	Lender
	Looker
	OwnSettler
	Refunder
	UncountedChecker
	unchecked.Counter

	// Node is the limiter if it is a node, the node of a Wrapper, or nil. Requests that go to it
	// bypass the Wrapper's checks and fallbacks.
	Node *cluster.Node

	scheduler Scheduler
	has       Op
	warned    atomic.Uint32 // a set of Op
	source    any           // for messages
	log       *slog.Logger
}

// Of resolves the operations of limiter, or returns it if it is a *Limiter. Need warns in log, which may be nil.
//
// A Wrapper's node supplies only Charge, ExplainUnknown, Look and Scheduler, which can neither admit
// a request nor lower its spend. A wrapper that restricts even these must not be a Wrapper.
func Of(limiter any, log *slog.Logger) *Limiter {
	if l, ok := limiter.(*Limiter); ok {
		return l
	}
	l := &Limiter{Node: nodeOf(limiter), source: limiter, log: log}
	var node any // a nil pointer would have the methods
	if l.Node != nil {
		node = l.Node
	}
	f := fallback{l}
	l.checker = find[checker](l, Check, nil, limiter)
	l.allChecker = find[allChecker](l, 0, nil, limiter)
	l.settler = find[settler](l, Settle, nil, limiter)
	l.resetter = find[resetter](l, 0, nil, limiter)
	l.statusReporter = find[statusReporter](l, 0, nil, limiter)
	l.BatchChecker = find[BatchChecker](l, CheckEach, f, limiter)
	l.Blocker = find[Blocker](l, Block, f, limiter)
	l.Charger = find[Charger](l, Charge, f, limiter, node)
	l.Drainer = find[Drainer](l, Drain, f, limiter)
	l.Explainer = find[Explainer](l, 0, f, limiter, node)
	l.LeftChecker = find[LeftChecker](l, CheckLeft, f, limiter)
	l.Lender = find[Lender](l, 0, f, limiter)
	l.Looker = find[Looker](l, Look, f, limiter, node)
	l.OwnSettler = find[OwnSettler](l, 0, f, limiter)
	l.Refunder = find[Refunder](l, GiveBack, f, limiter)
	l.UncountedChecker = find[UncountedChecker](l, 0, f, limiter)
	l.Counter = find[unchecked.Counter](l, 0, f, limiter)
	l.scheduler = find[Scheduler](l, 0, f, limiter, node)
	return l
}

func nodeOf(limiter any) *cluster.Node {
	switch l := limiter.(type) {
	case *cluster.Node:
		return l
	case Wrapper:
		return l.Node()
	}
	return nil
}

// find returns the first of candidates that is a T and records that l has op, or else returns missing.
func find[T any](l *Limiter, op Op, missing T, candidates ...any) T {
	for _, c := range candidates {
		if found, ok := c.(T); ok {
			l.has |= op
			return found
		}
	}
	return missing
}

// Reason returns ExplainUnknown if d rejects a request for want of a quota's or ban's
// state, and otherwise "". l may be nil.
func (l *Limiter) Reason(under *bucket.Limit, d *bucket.Decision) string {
	if d.Allowed || !d.Degraded || d.Shed || l == nil || !limit.IsHard(under) {
		return ""
	}
	return l.ExplainUnknown()
}

// Has reports whether the limiter has all of ops. Use it only if their absence loses nothing, or
// causes an error.
func (l *Limiter) Has(ops Op) bool { return l.has&ops == ops }

// Need is Has for one operation that a request needs now. It logs the first time that op is missing.
func (l *Limiter) Need(op Op) bool {
	if l.Has(op) {
		return true
	}
	if Op(l.warned.Or(uint32(op)))&op == 0 && l.log != nil {
		method, effect := op.loss()
		l.log.Warn("limiter lacks an operation", "limiter", fmt.Sprintf("%T", l.source), "operation", method, "effect", effect,
			"help", "pass a *cluster.Node, or add its method to the limiter")
	}
	return false
}

// Scheduler returns the cluster's scheduling service. If there is none, it warns as Need does and returns nil.
func (l *Limiter) Scheduler() *schedule.Service {
	s := l.scheduler.Scheduler()
	if s == nil {
		l.Need(scheduling)
	}
	return s
}
