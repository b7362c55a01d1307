package gateway

import (
	"context"
	"net/http"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/lastevent"
	"github.com/noriahq/noria/transport/gateway/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A request releases its slots and its unused tokens before its client can see the end of the answer. Otherwise the client's
// next request could be refused because of the one that has just ended.
//
// The server ends most answers after ServeHTTP has returned, so the method finish releases in time. The client sees the end
// earlier if the answer has no body, if its length is known, or if it has a last message.

// watchEnd makes d, the body of res, release the reservations before it returns the end of the answer. If the header is the
// whole answer, watchEnd releases them at once.
func (d *download) watchEnd(res *http.Response) {
	x := d.exchange
	switch {
	case len(x.reservations) == 0 && x.link == nil:
	case res.ContentLength == 0, res.Request.Method == http.MethodHead,
		res.StatusCode == http.StatusNoContent, res.StatusCode == http.StatusNotModified:
		d.release()
	default:
		d.holds, d.length, d.finder = true, res.ContentLength, x.newEndFinder(res)
	}
}

// newEndFinder returns the finder for res, or nil if only the end of the body ends that answer.
func (x *exchange) newEndFinder(res *http.Response) *lastevent.Finder {
	kind, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	kind = strings.ToLower(strings.TrimSpace(kind))
	events := kind == eventStream
	_, isModel := x.site.speaksLLM()
	switch encoding := res.Header.Get("Content-Encoding"); {
	case encoding != "" && !strings.EqualFold(encoding, "identity"), !events && !strings.HasSuffix(kind, "json"):
		return nil
	case x.site.route.Kind == policy.MCP && len(x.carried.IDs) > 0:
		return lastevent.New(lastevent.AtResponse, events, len(x.carried.IDs))
	case isModel && kind == "application/json" && !x.call.Stream:
		return lastevent.New(lastevent.AtObject, events, 1)
	case isModel:
		return lastevent.New(lastevent.AtModel, events, 1)
	case events && res.Request.Method == http.MethodPost: // a GET may subscribe to the events of many calls
		return lastevent.New(lastevent.AtDone, events, 1)
	}
	return nil
}

// isEnd reports whether the client has the whole answer once it has piece, which was just read.
func (d *download) isEnd(piece []byte) bool {
	return d.pauses.bytes == d.length || d.finder != nil && d.finder.Feed(piece)
}

// release releases the reservations by the part of the answer that was read so far.
func (d *download) release() {
	d.holds = false
	o := outcome{bytes: d.pauses.bytes}
	if d.meter != nil {
		o.result = d.meter.ResultSoFar()
		d.exchange.book(d.asked, &o.result)
	}
	d.exchange.release(d.asked, &o)
}

// release settles the reservations that return a slot or tokens if the exchange ends with o. It waits for their holders, but
// only briefly. A strict call also settles a higher cost, before it lets the next call of unknown size begin.
// So does a call that starts background work: otherwise a poll could refund its estimate before that is charged.
func (x *exchange) release(ctx context.Context, o *outcome) {
	due := x.slices.closeSlices(o)
	var turn []settle.Charge
	for _, a := range x.reservations {
		switch cost := x.unpaidCost(a.Limit, o); {
		case isAloneLimit(a.Limit):
			turn = append(turn, settle.Charge{Reservation: a.reservation, Cost: 0})
		case cost < a.Request.Cost, (x.bound.isOn || o.result.Work != nil) && a.Unit.IsUsage():
			due = append(due, settle.Charge{Reservation: a.reservation, Cost: cost})
		}
	}
	x.gateway.settler.Release(ctx, due)
	x.saveSizes(context.WithoutCancel(ctx), &o.result)
	x.gateway.settler.Release(ctx, turn)
	x.slices.refundExcess(ctx, o)
}

// settleAll settles all reservations of x, which has ended. It waits only for those that return a slot or tokens.
func (x *exchange) settleAll(ctx context.Context) {
	x.release(ctx, &x.outcome)
	for _, a := range x.reservations {
		cost := x.unpaidCost(a.Limit, &x.outcome)
		if charged := x.gateway.settler.Settle(settle.Charge{Reservation: a.reservation, Cost: cost}); charged != cost {
			x.correctCharge(ctx, a.Request, cost-charged)
		}
	}
	for i := range x.unreserved {
		if l := &x.unreserved[i]; l.Request.Limit.Window != bucket.DenyAll {
			x.correctCharge(ctx, l.Request, min(x.tokenCost(l, &x.outcome.result), bucket.MaxQuota))
		}
	}
}

// A costCharger takes tokens from buckets, even more than they have. *cluster.Node is one.
type costCharger interface {
	Charge(ctx context.Context, r bucket.Request) error
}

// correctCharge takes more tokens for r, or returns some if the number is negative. It is for usage that has no reservation,
// or whose reservation is settled already.
func (x *exchange) correctCharge(ctx context.Context, r bucket.Request, more int64) {
	if more == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settle.Timeout)
	defer cancel()
	r.Cost, r.ID, r.Reserve, r.Served = max(more, -more), "", 0, true
	var err error
	if l, ok := x.gateway.config.Limiter.(costCharger); ok && more > 0 {
		err = l.Charge(ctx, r)
		x.gateway.thresholds.Mark(&r, x.caller(), false)
	}
	if l, ok := x.gateway.config.Limiter.(verdict.Returner); ok && more < 0 {
		_, err = l.GiveBack(ctx, r)
	}
	if err != nil {
		x.gateway.warn.Log("usage after the last event of an answer is not charged", err.Error())
	}
}

// slotReleaser returns a function that releases the slots of x. Any goroutine may call it, also after x has ended.
func (x *exchange) slotReleaser(ctx context.Context) func() {
	var slots []settle.Charge
	for _, a := range x.reservations {
		if a.Unit == verdict.Slots {
			slots = append(slots, settle.Charge{Reservation: a.reservation, Cost: 0})
		}
	}
	k := x.gateway.settler
	return func() { k.Release(ctx, slots) }
}
