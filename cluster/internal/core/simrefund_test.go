package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// Store.Credit refunds tokens, so IDs and bug names call a refund a gift.

// simRefunds tracks refunds without a reservation.
type simRefunds struct {
	rng      *rand.Rand // separate, to keep other events stable
	made     int
	accepted map[string]bool // accepted IDs
	tokens   int64           // tokens refunded
}

// refundLoop sends refunds, with duplicates in lossless scenarios.
func (s *sim) refundLoop() {
	rng := s.refunds.rng
	var keys []*simKey
	for _, k := range s.keys[max(0, len(s.keys)-2*hotKeys):] {
		if k.hasRefunds {
			keys = append(keys, k)
		}
	}
	if len(keys) > 0 && len(s.alive) > 0 {
		s.refunds.made++
		k := keys[rng.IntN(len(keys))]
		r := request{key: k, cost: 1 + rng.Int64N(k.limit.Burst/3), isRefund: true, id: fmt.Sprint("gift ", s.refunds.made)}
		r.at = s.alive[rng.IntN(len(s.alive))]
		if s.kind.onlyMoves() && rng.IntN(2) == 0 {
			again := r
			s.after(time.Duration(rng.Int64N(int64(2*time.Second))), func() {
				if len(s.alive) > 0 {
					again.at = s.alive[rng.IntN(len(s.alive))]
					s.sendRequest(&again)
				}
			})
		}
		s.sendRequest(&r)
	}
	s.after(time.Duration(rng.ExpFloat64()*float64(60*time.Millisecond)), s.refundLoop)
}

// decideRefund reports each refund to the checker only once.
func (s *sim) decideRefund(n *simNode, r *request) (d bucket.Decision, ok bool) {
	now, k := s.clock(n), r.key
	req := bucket.Request{Key: k.name, Limit: k.limit, Cost: r.cost, ID: r.id}
	var err error
	var given int64
	switch s.bug {
	case "given-twice":
		req.ID = ""
		given, d, err = n.store.Credit(now, int(k.part), &req)
	case "gift-forgets-loans":
		given, err = s.refundIgnoringLeases(n, &req, int(k.part))
	default:
		given, d, err = n.store.Credit(now, int(k.part), &req)
	}
	if err != nil {
		return d, false
	}
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(k.part), uint64(given))
	if !s.refunds.accepted[r.id] {
		s.refunds.accepted[r.id] = true
		s.refunds.tokens += given
		k.checker.refund(s.now, given, k.limit.Tokens > 0)
	}
	d.Allowed = true
	return d, true
}

// refundIgnoringLeases implements a planted bug.
func (s *sim) refundIgnoringLeases(n *simNode, r *bucket.Request, part int) (int64, error) {
	if !n.store.Held(part) {
		return 0, store.ErrMoved
	}
	now := s.clock(n)
	st, ok := n.store.State(now, part, r.Key)
	if !ok {
		return 0, nil
	}
	one := simStore()
	if _, err := one.Take(now, part, &bucket.Request{Key: r.Key, Limit: r.Limit, Cost: 1}); err != nil {
		return 0, err
	}
	token, _ := one.State(now, part, r.Key)
	st.Lent, st.Debt = 0, max(st.Debt-r.Cost*token.Debt, 0)
	return r.Cost, n.store.Replace(now, part, []store.State{st})
}
