package telemetry

import (
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

const (
	rejectionsPerSender = 5

	// sendersPerShard retains about 4,000 identified and 4,000 anonymous senders.
	sendersPerShard = 4096 / recentShards
)

// A Refusal aggregates one sender's rejected requests with the same bucket and reason, ignoring numbers.
type Refusal struct {
	Node  ring.Member `json:"-"` // the rejecting node; set by cluster.Node.Lookup
	Who   Who         `json:"who"`
	Limit string      `json:"limit"` // limit name; empty, like Key, if no limit was the cause
	Key   string      `json:"key"`
	Count int64       `json:"count"` // AddRefusal sets it

	// From the latest request.
	At     time.Time `json:"at"`
	Needed int64     `json:"needed"`
	Left   int64     `json:"left"`
	Reason string    `json:"reason"` // human-readable
}

// AddRefusal records a rejected request, evicting only from the same or the least recent sender. If
// r.Who is zero, r.Key identifies the sender. It does not call Count.
func (t *Traffic) AddRefusal(r Refusal) {
	table := &t.anonymous
	if r.Who.ID != "" {
		table = &t.identified
	}
	sender := hashOf(table, r.Who)
	if r.Who == (Who{}) {
		sender = hashOf(table, r.Key)
	}
	table.update(sender, sendersPerShard, func(kept []Refusal) []Refusal {
		i := slices.IndexFunc(kept, func(old Refusal) bool { return old.Key == r.Key && isSameReason(old.Reason, r.Reason) })
		if i >= 0 {
			r.Who, r.Key, r.Count = kept[i].Who, kept[i].Key, kept[i].Count+1
			return append(slices.Delete(kept, i, i+1), r)
		}
		if len(kept) == rejectionsPerSender {
			kept = slices.Delete(kept, 0, 1)
		}
		r.Who.ID, r.Key, r.Count = strings.Clone(r.Who.ID), strings.Clone(r.Key), 1
		return append(kept, r)
	})
}

// isSameReason reports whether a and b differ at most in their numbers.
func isSameReason(a, b string) bool {
	isDigit := func(c rune) bool { return c >= '0' && c <= '9' }
	for a != b {
		if a, b = strings.TrimLeftFunc(a, isDigit), strings.TrimLeftFunc(b, isDigit); a == "" || b == "" || a[0] != b[0] {
			return a == b
		}
		a, b = a[1:], b[1:]
	}
	return true
}

// Refusals returns up to limit rejections that match a sender or key pattern, newest first.
func (t *Traffic) Refusals(senders []Who, patterns []store.Pattern, limit int) []Refusal {
	var found []Refusal
	keepNewest := func() {
		slices.SortStableFunc(found, func(a, b Refusal) int { return b.At.Compare(a.At) })
		found = found[:min(len(found), limit)]
	}
	visit := func(kept []Refusal) {
		for _, r := range slices.Backward(kept) {
			if slices.Contains(senders, r.Who) || slices.ContainsFunc(patterns, func(p store.Pattern) bool { return p.Matches(r.Key) }) {
				found = append(found, r)
			}
		}
		if len(found) > 2*limit {
			keepNewest()
		}
	}
	t.identified.each(visit)
	t.anonymous.each(visit)
	keepNewest()
	return found
}
