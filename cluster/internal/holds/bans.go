package holds

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A denial under a limit with a ban locks the key out, so it must be final. It is provisional, and
// has a nonzero ticket, while other checks may roll back their charges (holds).

func hasBan(items []store.Item) bool {
	for i := range items {
		if items[i].Request.Limit.HasBan() {
			return true
		}
	}
	return false
}

// takeOrBan is Take for items with a ban. Only a final denial, which no pending refund can reverse,
// may start one. So the first take is tentative, and a second starts the bans.
func (g *Grants) takeOrBan(now bucket.Instant, id ID, items []store.Item, last uint64) (holds []store.Hold, ticket uint64, err error) {
	requests, copies := make([]bucket.Request, len(items)), make([]store.Item, len(items)) // callers may share their requests
	for i := range items {
		requests[i] = *items[i].Request
		requests[i].Tentative = true
		copies[i] = store.Item{Partition: items[i].Partition, Request: &requests[i]}
	}
	holds, ticket, err = g.takeOnce(now, id, copies, last)
	if err == nil && ticket == 0 && g.confirmBans(now, copies, last) {
		holds, ticket, err = g.takeOnce(now, id, copies, last)
	}
	for i := range items {
		items[i].Decision = copies[i].Decision
	}
	return holds, ticket, err
}

// confirmBans clears Tentative for the items whose denials should begin a ban, and reports whether there are any.
func (g *Grants) confirmBans(now bucket.Instant, items []store.Item, last uint64) (found bool) {
	for i := range items {
		r, d := items[i].Request, items[i].Decision
		if d.Allowed || d.Banned || !r.Limit.HasBan() || d.MayReturn(r.Cost) {
			continue
		}
		d.Remaining += d.Reserved // holds and reservations together may refund enough
		if g.TicketFor(now, ring.Partition(items[i].Partition), r, &d, last) == 0 {
			r.Tentative, found = false, true
		}
	}
	return found
}
