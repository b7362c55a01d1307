package peer

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster/protocol"
)

// Each queue entry is a peer request. Wait is its timeout for a silent peer, and MaxWait for a
// slow but live one. heard is the time of the peer's last message.

func TestQueueMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q queue
		var model []entry
		t.Repeat(map[string]func(*rapid.T){
			"push": func(t *rapid.T) {
				for range rapid.IntRange(1, 50).Draw(t, "n") {
					req := &protocol.Request{
						Checks:  make([]protocol.Check, rapid.IntRange(1, 3).Draw(t, "checks")),
						Wait:    time.Duration(rapid.IntRange(1, 10).Draw(t, "wait")),
						MaxWait: time.Duration(rapid.IntRange(0, 20).Draw(t, "most")),
					}
					e := newEntry(req, moment{}, rapid.IntRange(1, 9).Draw(t, "bytes"))
					q.push(e)
					model = append(model, e)
				}
			},
			"pop": func(t *rapid.T) {
				checks, size := rapid.IntRange(1, 60).Draw(t, "checks"), rapid.IntRange(1, 150).Draw(t, "size")
				n := countFitting(model, checks, size)
				if diff := cmp.Diff(requestsOf(q.pop(nil, checks, size)), requestsOf(model[:n]), byPointer); diff != "" {
					t.Fatalf("pop(%d, %d) (-got +want):\n%s", checks, size, diff)
				}
				model = model[n:]
			},
			"expire": func(t *rapid.T) {
				now := instant(rapid.IntRange(0, 20).Draw(t, "now"))
				heard := instant(rapid.IntRange(0, int(now)).Draw(t, "heard"))
				dead, kept, next := []entry{}, []entry{}, never
				for _, e := range model {
					if e.deadline <= now && heard+e.request.Wait > now && e.maxDeadline > now {
						e.deadline = min(heard+e.request.Wait, e.maxDeadline) // the peer is slow, not lost
					}
					if e.deadline <= now {
						dead = append(dead, e)
					} else {
						kept, next = append(kept, e), min(next, e.deadline)
					}
				}
				got, gotNext := q.expire(moment{now: now, wall: now}, lastContact{at: heard}, nil)
				if diff := cmp.Diff(got, requestsOf(dead), byPointer); diff != "" || gotNext != next {
					t.Fatalf("expire(%d, %d): next %d, want %d (-got +want):\n%s", now, heard, gotNext, next, diff)
				}
				model = kept
			},
			"": func(t *rapid.T) {
				if q.n != len(model) {
					t.Fatalf("queue has %d entries, want %d", q.n, len(model))
				}
			},
		})
	})
}

// countFitting returns how many entries of model fit into a batch, which is at least one.
func countFitting(model []entry, checks, size int) int {
	for i, e := range model {
		checks, size = checks-len(e.request.Checks), size-int(e.bytes)
		if i > 0 && (checks < 0 || size < 0) {
			return i
		}
	}
	return len(model)
}

func requestsOf(es []entry) (reqs []*protocol.Request) {
	for _, e := range es {
		reqs = append(reqs, e.request)
	}
	return reqs
}

var byPointer = cmp.Comparer(func(req, b *protocol.Request) bool { return req == b })
