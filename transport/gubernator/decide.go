package gubernator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/internal/problem"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
)

// Hits are Gubernator's term for a request's cost. A check that timed out waiting for its holder
// (Undecided) is reported as an error, not as OVER_LIMIT.

func (s *Server) respond(ctx context.Context, now time.Time, m *pb.RateLimitReq) *pb.RateLimitResp {
	switch {
	case m.GetUniqueKey() == "":
		return s.rejectEmpty("unique_key")
	case m.GetName() == "":
		return s.rejectEmpty("namespace")
	case ctx.Err() != nil:
		s.meter.CountUnchecked("deadline", ctx.Err())
		return &pb.RateLimitResp{Error: "Error while iterating request items: " + ctx.Err().Error()}
	}
	out, err := s.decide(ctx, now, m)
	if err == nil {
		return out
	}
	reason := err.Error()
	if errors.As(err, new(itemError)) {
		s.meter.CountUnchecked("bad-limit", errBadLimit)
	} else {
		failure := failure.Of(err)
		reason = failure.Detail
		if failure.Code == codes.Internal {
			s.log.ErrorContext(ctx, "cannot decide request", "err", err)
		}
	}
	return &pb.RateLimitResp{Error: fmt.Sprintf("Error while apply rate limit for '%s_%s': %s", m.GetName(), m.GetUniqueKey(), reason)}
}

// rejectEmpty returns Gubernator's error for an empty field.
func (s *Server) rejectEmpty(field string) *pb.RateLimitResp {
	reason := "field '" + field + "' cannot be empty"
	s.meter.CountUnchecked("bad-key", fmt.Errorf("%w: %s; send a name and a unique_key", bucket.ErrKey, reason))
	return &pb.RateLimitResp{Error: reason}
}

// errBadLimit is logged instead of Gubernator's messages, which suggest no fix.
var errBadLimit = fmt.Errorf("%w: the algorithm must be TOKEN_BUCKET or LEAKY_BUCKET, and a calendar duration must be a minute, hour, day, month or year",
	bucket.ErrLimit)

// An itemError is an error whose text is meant for the client.
type itemError struct{ error }

func (s *Server) decide(ctx context.Context, now time.Time, m *pb.RateLimitReq) (*pb.RateLimitResp, error) {
	hits := m.GetHits()
	if m.GetLimit() <= 0 || sizeOf(m) < 0 { // nothing is ever allowed, and that needs no bucket
		out := &pb.RateLimitResp{Limit: m.GetLimit(), ResetTime: now.UnixMilli()}
		if hits > 0 {
			out.Status = pb.Status_OVER_LIMIT
		}
		return out, nil
	}
	if m.GetDuration() <= 0 && !hasBehavior(m, pb.Behavior_DURATION_IS_GREGORIAN) {
		return decideZeroDuration(m, now), nil
	}
	l, err := limitOf(m, now)
	if err != nil {
		return nil, itemError{err}
	}
	r := requestOf(keyOf(m), l, hits)
	if hits <= sizeOf(m) { // a bucket that was capped has room for these hits if it is full
		r.Cost = min(hits, l.Burst)
	}
	if hasBehavior(m, pb.Behavior_RESET_REMAINING) {
		ctx := presence.OfGRPC(ctx)
		if err := s.limiter.Reset(ctx, r.Key); err != nil {
			return nil, err
		}
		if m.GetAlgorithm() == pb.Algorithm_TOKEN_BUCKET { // report a full bucket, whatever later requests take
			s.unlock(ctx, m)
			return responseOf(m, l, &bucket.Decision{Allowed: true, Remaining: l.Burst}, now), nil
		}
	}
	d, empty, err := s.applyHits(ctx, r, hasBehavior(m, pb.Behavior_DRAIN_OVER_LIMIT))
	if err != nil {
		return nil, err
	}
	if d.Undecided {
		return nil, failure.ErrUndecided
	}
	if m.GetAlgorithm() == pb.Algorithm_TOKEN_BUCKET && !d.Degraded && !d.Banned {
		switch {
		case empty:
			s.lock(ctx, m, l)
		case hits == 0 && d.Remaining == 0:
			d.Allowed = !s.isLocked(ctx, m, l)
		case hits < 0 && d.Remaining <= -hits: // the bucket may have been empty before the refund
			s.unlock(ctx, m)
		}
	}
	r.Cost = max(r.Cost, 0)
	d.Remaining = problem.Remaining(&r, &d)
	return responseOf(m, l, &d, now), nil
}

// decideZeroDuration handles durations of 0 or less, which refill immediately.
func decideZeroDuration(m *pb.RateLimitReq, now time.Time) *pb.RateLimitResp {
	most := sizeOf(m)
	out := &pb.RateLimitResp{Limit: m.GetLimit(), Remaining: most, ResetTime: now.UnixMilli()}
	switch hits := m.GetHits(); {
	case hits > most:
		out.Status = pb.Status_OVER_LIMIT
	case hits > 0:
		out.Remaining -= hits
	}
	return out
}

// applyHits takes r's cost, or refunds a negative one. With drain, a denial takes the remainder.
// empty reports a denial by an empty bucket.
func (s *Server) applyHits(ctx context.Context, r bucket.Request, drain bool) (d bucket.Decision, empty bool, err error) {
	if r.Cost < 0 {
		r.Cost = -max(r.Cost, -maxCost(r.Limit))
		d, err = s.limiter.GiveBack(ctx, r)
		return d, false, err
	}
	d, err = s.check(ctx, r)
	if err != nil || d.Allowed || d.Banned || d.Remaining == 0 {
		return d, !d.Allowed, err
	}
	if drain {
		d, err = s.drainRest(ctx, r)
	}
	return d, false, err
}

// maxCost returns a cost that fills or empties any bucket under l.
func maxCost(l bucket.Limit) int64 { return max(l.Burst, bucket.MaxCost) }

// check allows r's cost to exceed its burst.
func (s *Server) check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	tooMuch := r.Cost > r.Limit.Burst
	if tooMuch {
		r.Cost = 0
	}
	d, err := s.limiter.Check(ctx, r)
	if tooMuch {
		problem.DenyForever(&d)
	}
	return d, err
}

// drainRest takes the remaining tokens for r, which was denied.
func (s *Server) drainRest(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	most := r
	most.Cost = min(r.Cost, maxCost(r.Limit))
	all, err := s.limiter.Drain(ctx, most)
	all.Allowed = all.Allowed && most.Cost == r.Cost
	return all, err
}

func responseOf(m *pb.RateLimitReq, l bucket.Limit, d *bucket.Decision, now time.Time) *pb.RateLimitResp {
	out := &pb.RateLimitResp{
		Limit: m.GetLimit(), Remaining: d.Remaining, ResetTime: resetTime(l, d, now).UnixMilli(),
	}
	if !d.Allowed {
		out.Status = pb.Status_OVER_LIMIT
	}
	if d.Node != "" {
		out.Metadata = map[string]string{"owner": d.Node}
		if d.Degraded {
			out.Metadata["degraded"] = "true"
		}
	}
	return out
}

// resetTime returns when the bucket is full, its window ends (even if unused), or its block allows a retry.
func resetTime(l bucket.Limit, d *bucket.Decision, now time.Time) time.Time {
	if d.Banned && d.RetryAfter != bucket.Never {
		return now.Add(d.RetryAfter)
	}
	if l.Window != bucket.None {
		return windowEnd(l, now)
	}
	return now.Add(d.ResetAfter)
}

// A TOKEN_BUCKET is locked once it has denied a request while empty, until its window ends or it
// has tokens again. The lock affects only requests with 0 hits, which query it.
//
// The lock is a second, drained bucket under the same limit, so it expires with the window and
// lapses under a higher limit. An unreachable lock counts as unlocked.

// checkLock takes cost tokens from m's lock bucket.
func (s *Server) checkLock(ctx context.Context, m *pb.RateLimitReq, l bucket.Limit, cost int64) (bucket.Decision, error) {
	r := requestOf(keyAs(kindLock, m), l, cost)
	ctx, cancel := problem.WithShadowTimeout(ctx)
	defer cancel()
	return s.meter.CheckUncounted(ctx, r)
}

func (s *Server) lock(ctx context.Context, m *pb.RateLimitReq, l bucket.Limit) {
	d, err := s.checkLock(ctx, m, l, l.Burst)
	if err == nil && !d.Allowed && !d.Degraded && d.Remaining > 0 { // it was locked under a lower limit
		_, _ = s.checkLock(ctx, m, l, d.Remaining)
	}
}

// isLocked assumes that m's bucket is empty.
func (s *Server) isLocked(ctx context.Context, m *pb.RateLimitReq, l bucket.Limit) bool {
	d, err := s.checkLock(ctx, m, l, 0)
	return err == nil && !d.Degraded && d.Remaining == 0
}

func (s *Server) unlock(ctx context.Context, m *pb.RateLimitReq) {
	ctx, cancel := problem.WithShadowTimeout(ctx)
	defer cancel()
	_ = s.limiter.Reset(ctx, keyAs(kindLock, m)) // after an error, the lock ends with its window
}

// requestOf returns a request that is no more durable than Gubernator's own, even under a quota.
func requestOf(key string, l bucket.Limit, cost int64) bucket.Request {
	return bucket.Request{Key: key, Limit: l, Cost: cost, Durability: bucket.Async, ColdStart: bucket.Full}
}
