package auth

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// A subRequest is one request for permission.
type subRequest struct {
	handler *Handler
	rules   *rules
	site    *site

	limits  []*policy.Limit // the limits that apply; shadow limits come last
	reqs    []bucket.Request
	applied []api.Applied // decisions for the headers, in the order of limits
	shadow  []string      // names of shadow limits that would have denied
	denied  int           // the status of a denial
}

// answer answers r.
func (q *subRequest) answer(w http.ResponseWriter, r *http.Request) {
	f := q.refusalOf(r)
	h := w.Header()
	api.WriteHeaders(h, q.applied)
	if len(q.shadow) > 0 {
		h.Set("X-Ratelimit-Shadow", strings.Join(q.shadow, ", "))
	}
	h.Set("Cache-Control", "no-store")
	if f != nil {
		q.handler.refuse(w, r, *f)
		return
	}
	h.Set("Content-Length", "0")
	w.WriteHeader(http.StatusOK)
}

// refusalOf returns the reason why r may not proceed, or nil if it may.
func (q *subRequest) refusalOf(r *http.Request) *refusal {
	switch deny := r.URL.Query().Get("deny"); deny {
	case "", "429":
		q.denied = http.StatusTooManyRequests
	case "403":
		q.denied = http.StatusForbidden
	default:
		return badDeny(deny)
	}
	trusted := q.rules.callers.Trusts(r)
	if !trusted {
		q.rules.warnUntrusted(r, q.handler.config.Logger)
	}
	q.site.warnMissing(r, trusted, q.handler.config.Logger)
	asked, err := q.rules.readOriginal(r)
	if err != nil {
		return badOriginal(err)
	}
	caller, err := q.rules.callers.Caller(asked.request(r))
	if err != nil {
		return unknownCaller(err)
	}
	var met policy.Met
	err = q.site.route.Meet(&policy.Attributes{
		ClientIP: asked.client, FullIP: asked.fullClient, Caller: caller, Header: r.Header,
		Host: asked.host, Method: asked.method, Path: asked.path, Query: asked.query,
	}, &met)
	if err != nil {
		q.handler.config.Logger.Log(r.Context(), policy.LogLevel(err), "a condition could not be decided and counts as true", "route", q.site.route.Name, "err", err)
	}
	if err := q.rules.callers.Admit(caller, &met); err != nil {
		return unknownCaller(err)
	}
	return q.decide(r.Context(), q.prepare(&met))
}

// prepare builds a request for each limit that applies. It returns the number of enforced limits, which come before the
// shadow limits.
func (q *subRequest) prepare(met *policy.Met) (firm int) {
	keys := met.Keys(nil)
	for _, shadow := range []bool{false, true} {
		for i, key := range keys {
			l := met.Limit(i)
			if l.Shadow != shadow {
				continue
			}
			q.limits = append(q.limits, l)
			q.reqs = append(q.reqs, bucket.Request{
				Key: key, Limit: met.Bucket(i), Cost: 1, OnLost: l.OnLost, Durability: l.Durability, ColdStart: l.ColdStart,
			})
		}
		if !shadow {
			firm = len(q.reqs)
		}
	}
	return firm
}

// decide checks all limits, and waits for the request's turn if necessary. The argument firm is the number of enforced
// limits, which are checked together. It returns the reason why the request may not proceed, or nil if it may.
func (q *subRequest) decide(ctx context.Context, firm int) *refusal {
	limiter := q.handler.config.Limiter
	var (
		ds  bucket.Decisions
		err error
	)
	switch firm {
	case 0:
	case 1:
		var d bucket.Decision
		d, err = limiter.Check(ctx, q.reqs[0])
		ds = bucket.Decisions{d}
	default:
		ds, err = limiter.CheckAll(ctx, q.reqs[:firm])
	}
	if err != nil {
		return undecided(q.handler.config.Logger, err)
	}
	var delay time.Duration
	allowed := true
	for i := range ds {
		q.applied = append(q.applied, api.Applied{Name: q.limits[i].Name, Limit: q.reqs[i].Limit, Decision: ds[i]})
		allowed = allowed && ds[i].Allowed
		delay = max(delay, ds[i].Delay)
	}
	if !allowed {
		return q.denial()
	}
	q.askShadows(ctx, firm)
	if delay <= 0 {
		return nil
	}
	return q.awaitTurn(ctx, delay)
}

// askShadows asks the shadow limits, each by itself.
func (q *subRequest) askShadows(ctx context.Context, firm int) {
	if firm == len(q.reqs) {
		return
	}
	ctx, cancel := degraded.WithSideWait(ctx)
	defer cancel()
	for i := firm; i < len(q.reqs); i++ {
		// Shadow limits never deny, so errors do not matter.
		if d, err := q.handler.config.Limiter.Check(ctx, q.reqs[i]); err == nil && !d.Allowed && !d.Undecided {
			q.shadow = append(q.shadow, q.limits[i].Name)
		}
	}
}

// awaitTurn delays the answer until the request's turn.
func (q *subRequest) awaitTurn(ctx context.Context, delay time.Duration) *refusal {
	if delay > min(q.site.route.Queue.Wait, q.handler.config.MaxHold) {
		return queueFull(delay, q.denied)
	}
	select {
	case q.site.waiting <- struct{}{}:
	default:
		return queueFull(delay, q.denied)
	}
	defer func() { <-q.site.waiting }()
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return clientGone()
	}
}
