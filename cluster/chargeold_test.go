package cluster

import (
	"context"
	"fmt"
	"testing"

	"github.com/noriahq/noria/ring"
)

// A till is a holder that charges for costs that have already happened. It may be of an older release. Such a holder remembers
// the IDs of OpTake and OpDrain, and IDs that came with the partition, but not the ID of an OpCharge.
type till struct {
	old     bool
	known   map[string]bool
	charged int64
}

func (h *till) do(a *Ask) {
	r := &a.Checks[0].Request
	if h.known[r.ID] && !(h.old && a.Op == OpCharge) {
		return
	}
	h.charged += r.Cost
	h.known[r.ID] = !h.old || a.Op != OpCharge
}

// A cost is charged only once even if an answer is lost and the holder is of an older release, which would charge each attempt. A
// cost that was never sent is not lost.
func TestChargeAtOldHolders(t *testing.T) {
	lost := fmt.Errorf("%w: the stream broke", ErrPeerLost)
	for name, tt := range map[string]struct {
		old   []bool  // for each holder, whether it is of an older release; when a holder does not answer, the next one takes over
		sent  []bool  // whether each ask arrives
		errs  []error // the error of each ask; if it is nil or missing, the holder answers
		id    string  // the ID from the caller
		taken bool    // the first holder has already taken the cost for a check with the same ID
		want  int64
	}{
		"answered":                             {old: []bool{true}, want: 30},
		"answer lost":                          {old: []bool{true}, sent: []bool{true}, errs: []error{lost}, want: 30},
		"silent":                               {old: []bool{true}, sent: []bool{true}, errs: []error{ErrPeerSilent}, want: 30},
		"never sent":                           {old: []bool{true}, sent: []bool{false}, errs: []error{ErrPeerBusy}, want: 30},
		"answer lost, and then a new holder":   {old: []bool{true, false}, sent: []bool{true}, errs: []error{lost}, want: 30},
		"answer lost, and then an old holder":  {old: []bool{false, true}, sent: []bool{true, true}, errs: []error{ErrPeerSilent}, want: 30},
		"answers lost at a new holder":         {old: []bool{false}, sent: []bool{true, true, true}, errs: []error{lost, lost, ErrPeerSilent}, want: 30},
		"answer of a check lost":               {old: []bool{true}, id: "x", taken: true, want: 30},
		"answer of a check lost, and then new": {old: []bool{true, false}, id: "x", taken: true, sent: []bool{false}, errs: []error{ErrPeerBusy}, want: 30},
		"of a caller with an ID":               {old: []bool{true}, id: "x", want: 30},
	} {
		t.Run(name, func(t *testing.T) {
			asks, at := 0, 0
			h := &till{old: tt.old[0], known: map[string]bool{}}
			if tt.taken {
				h.charged, h.known[tt.id] = 30, true
			}
			n, _, r := scriptedNode(t, func(_ ring.Member, a *Ask) error {
				i := asks
				asks++
				if i >= len(tt.errs) || tt.sent[i] {
					h.do(a)
				}
				a.Answer = Answer{Status: Decided, Holder: "b"}
				if i < len(tt.errs) {
					a.Unsent = !tt.sent[i]
					return tt.errs[i]
				}
				return nil
			})
			follow := func() {
				h.old = tt.old[at] // the next holder takes over the charges and the known IDs
				n.peers.View().Member("b").Protocol = Protocol
				if h.old {
					n.peers.View().Member("b").Protocol = 5
				}
			}
			follow()
			r.Cost, r.ID = 30, tt.id
			if err := n.Charge(context.Background(), r); err != nil {
				t.Fatal(err)
			}
			for range 5 {
				at = min(at+1, len(tt.old)-1)
				follow()
				for _, d := range n.fallback.shares.TakeCharges(maxCharges, func(ring.Partition) bool { return true }) {
					if n.charger.deliver(context.Background(), d) != nil {
						n.fallback.shares.PutBack(d)
					}
				}
			}
			if h.charged != tt.want || n.fallback.shares.Pending() != 0 {
				t.Errorf("%d are charged and %d wait, want %d and none", h.charged, n.fallback.shares.Pending(), tt.want)
			}
		})
	}
}
