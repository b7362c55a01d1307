package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// Spending compares what clients spent of budgets with what the holders report at the end, in
// tokens. A budget is a sync quota in a plan with Plan.State. Calls without a response, and
// degraded rejections without a quorum, may or may not have been charged.
type Spending struct {
	Budgets int   `json:"budgets"` // keys that got requests
	Unread  int   `json:"unread"`  // budgets unreadable at the end
	Spent   int64 `json:"spent"`   // lower bound

	// Forgotten is spend that the holder does not count or granted again. Only the loss of both
	// holder and heir, or a SplitBrain, permits any.
	Forgotten int64 `json:"forgotten"`

	Overcharged    int64 `json:"overcharged"`     // charged, but spent by no client
	WronglyRefused int64 `json:"wrongly_refused"` // cost of false rejections

	forgottenKeys, overchargedKeys []int32
}

const (
	reservationTTL = 10 * time.Minute // outlasts settlement retries
	maxSettleDelay = time.Second
)

// isBudget reports whether l's spend must survive a full-cluster crash and the loss of a disk.
func (p Plan) isBudget(l Limit) bool {
	return p.State && l.durability() == "sync" && l.parsed.Tokens == 0 && l.parsed.Window == bucket.None
}

func (h *History) isBudget(key int32) bool {
	return int(key) < h.Plan.Keys && h.Plan.isBudget(h.limitOf(int(key)))
}

// mustSurvive reports whether f must leave l's buckets unchanged.
func (p Plan) mustSurvive(l Limit, f Fault) bool {
	return isDiskFault(f.Kind) && (p.isBudget(l) || p.State && l.durability() == "sync" && l.isSliding())
}

// canReserve reports whether l and the other limits of its group are budgets.
func (p Plan) canReserve(l Limit) bool {
	return !slices.ContainsFunc(p.withDefaults().Limits, func(o Limit) bool {
		same := o.Limit == l.Limit && o.Durability == l.Durability
		return (same || l.Group != "" && o.Group == l.Group) && !p.isBudget(o)
	})
}

// settle settles the checks' reservations after a delay seeded by choice, retrying at any node for
// Plan.Timeout.
func (l *load) settle(run context.Context, record *Record, checks []Check, choice uint32) {
	pick := rand.New(rand.NewPCG(l.plan.Seed, uint64(choice))) //nolint:gosec // load is no secret
	clock.Pause(run, time.Duration(pick.Int64N(int64(maxSettleDelay))))
	for i := range checks {
		checks[i].Cost -= int64(record.Refund)
	}
	ctx, cancel := context.WithTimeout(run, l.plan.Timeout)
	defer cancel()
	if launch.Poll(ctx, 50*time.Millisecond, func() error { return l.saver.Settle(ctx, l.balancer.anyNode(pick), checks) }) == nil {
		record.Settled = time.Since(l.base)
	}
}

// readBudgets sets h.Left. It stops at the first read that exceeds levelWait.
func (r *runner) readBudgets(run context.Context, h *History) {
	h.Left = map[int32]int64{}
	for _, key := range slices.Sorted(maps.Keys(h.bills())) {
		ctx, cancel := context.WithTimeout(run, levelWait)
		err := launch.Poll(ctx, 10*time.Millisecond, func() error {
			left, err := r.load.saver.Level(ctx, r.balancer.anyNode(r.rng), r.load.zeroCostCheck(int(key)))
			if err == nil {
				h.Left[key] = left
			}
			return err
		})
		cancel()
		if err != nil {
			return
		}
	}
}

// A bill bounds a budget's spend.
type bill struct{ least, most int64 }

// bills covers each used budget whose period did not end during the run.
func (h *History) bills() map[int32]bill {
	verified := make([]bool, len(h.Plan.Limits))
	for i, l := range h.Plan.Limits {
		verified[i] = h.Plan.isBudget(l) && len(h.renewals(l)) == 0
	}
	all := map[int32]bill{}
	for i := range h.Records {
		q := h.requestOf(&h.Records[i])
		for _, key := range q.keys {
			if !verified[h.Limits[key]] {
				continue
			}
			b, c := all[key], h.callOf(&q, key)
			if c.Outcome == oracle.Admitted && !c.Exempt {
				b.least += c.Cost
			}
			if c.Outcome != oracle.Denied || c.Exempt {
				b.most += either(q.settled == 0 || c.Exempt, q.cost, c.Cost)
			}
			all[key] = b
		}
	}
	return all
}

// verifySpending compares the bills with the holders' counts. It returns nil without budgets, or
// for a stopped run.
func (j *checker) verifySpending(rejections *Refusals) *Spending {
	bills := j.bills()
	if len(bills) == 0 || j.Stopped {
		return nil
	}
	s := &Spending{Budgets: len(bills), WronglyRefused: rejections.ofBudgets}
	for _, key := range slices.Sorted(maps.Keys(bills)) {
		b := bills[key]
		s.Spent += b.least
		left, ok := j.Left[key]
		if !ok {
			s.Unread++
			continue
		}
		for _, slack := range j.slack[key] {
			b.least -= slack.Tokens
		}
		for _, c := range j.faultCharges(key) {
			b.most += c.Cost
		}
		switch taken := j.limitOf(int(key)).parsed.Burst - max(left, 0); {
		case taken < b.least:
			s.Forgotten, s.forgottenKeys = s.Forgotten+b.least-taken, append(s.forgottenKeys, key)
		case taken > b.most:
			s.Overcharged, s.overchargedKeys = s.Overcharged+taken-b.most, append(s.overchargedKeys, key)
		}
	}
	return s
}

const guaranteeNoLostSpend = "no spending is forgotten"

func (s *Spending) guarantees() []Promise {
	line := func(p Promise, tokens int64, keys []int32) Promise {
		p.Bound, p.Seen, p.Kept = "0 tokens", fmt.Sprintf("%d of %d", tokens, s.Spent), tokens == 0
		if len(keys) > 0 {
			p.Key, p.Seen = keyName(int(keys[0])), p.Seen+"; "+plural(len(keys), "key")
		}
		return p
	}
	forgotten := line(Promise{Number: 3, Half: TooMuch, Name: guaranteeNoLostSpend}, s.Forgotten, s.forgottenKeys)
	if s.Unread > 0 {
		forgotten.Kept = false
		forgotten.Seen += fmt.Sprintf(", and %d of %s could not be read at the end", s.Unread, plural(s.Budgets, "budget"))
	}
	return []Promise{
		forgotten, line(Promise{Number: rejectionGuarantee, Half: TooLittle, Name: "no spending is made up"},
			s.Overcharged, s.overchargedKeys),
	}
}
