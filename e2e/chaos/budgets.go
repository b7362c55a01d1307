package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/e2e/oracle"
)

// Spending is the judgement of budgets, in tokens. A budget is a quota with the durability sync in a plan with Plan.State.
// At the end of a run, the holder of each budget is asked how much is left. A call without an answer may have been charged
// or not, and so may a degraded rejection from a time without a majority.
type Spending struct {
	Budgets int   `json:"budgets"` // keys that got requests
	Unread  int   `json:"unread"`  // budgets whose holder did not answer at the end
	Spent   int64 `json:"spent"`   // tokens that clients certainly spent

	// Forgotten tokens were spent, and their holder does not count them or gave them out again. No fault allows any, except
	// those that may take both holder and heir away, or permit a SplitBrain.
	Forgotten int64 `json:"forgotten"`

	Overcharged    int64 `json:"overcharged"`     // tokens that holders count, and no client can have spent
	WronglyRefused int64 `json:"wrongly_refused"` // cost of the requests that were refused although their budgets had it

	forgottenKeys, overchargedKeys []int32
}

// Times of reservations.
const (
	reserveFor = 10 * time.Minute // no reservation expires while its client tries to settle it
	maxHold    = time.Second      // the longest time from the answer to the settlement
)

// isBudget reports whether the spending of l must outlast a kill of all nodes and the loss of a disk.
func (p Plan) isBudget(l Limit) bool {
	return p.State && l.Durability == "sync" && l.parsed.Tokens == 0 && l.parsed.Window == bucket.None
}

// isBudget reports whether a request's key is one of the plan's budgets.
func (h *History) isBudget(key int32) bool {
	return int(key) < h.Plan.Keys && h.Plan.isBudget(h.limitOf(int(key)))
}

// outlasts reports whether f must neither give tokens to a key of l nor take any.
func (p Plan) outlasts(l Limit, f Fault) bool {
	return isDiskFault(f.Kind) && (p.isBudget(l) || p.State && l.Durability == "sync" && l.isSliding())
}

// canReserve reports whether l and the other limits of its group are budgets.
func (p Plan) canReserve(l Limit) bool {
	return !slices.ContainsFunc(p.withDefaults().Limits, func(o Limit) bool {
		same := o.Limit == l.Limit && o.Durability == l.Durability
		return (same || l.Group != "" && o.Group == l.Group) && !p.isBudget(o)
	})
}

// settle settles the reservations that the checks made, after a time that depends on the random number choice. It tries
// other nodes until one answers, for Plan.Timeout at most.
func (l *load) settle(run context.Context, record *Record, checks []Check, choice uint32) {
	pick := rand.New(rand.NewPCG(l.plan.Seed, uint64(choice))) //nolint:gosec // load is no secret
	loadgen.Sleep(run, time.Duration(pick.Int64N(int64(maxHold))))
	for i := range checks {
		checks[i].Cost -= int64(record.Refund)
	}
	ctx, cancel := context.WithTimeout(run, l.plan.Timeout)
	defer cancel()
	if launch.Poll(ctx, 50*time.Millisecond, func() error { return l.saver.Settle(ctx, l.seats.anyNode(pick), checks) }) == nil {
		record.Settled = time.Since(l.base)
	}
}

// readBudgets sets h.Left. It gives up when no holder has answered for levelWait.
func (r *runner) readBudgets(run context.Context, h *History) {
	h.Left = map[int32]int64{}
	for _, key := range slices.Sorted(maps.Keys(h.bills())) {
		ctx, cancel := context.WithTimeout(run, levelWait)
		err := launch.Poll(ctx, 10*time.Millisecond, func() error {
			left, err := r.load.saver.Level(ctx, r.seats.anyNode(r.pick), r.load.freeCheck(int(key)))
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

// A bill has the least and the most that clients spent of a budget.
type bill struct{ least, most int64 }

// bills returns the bill of each budget that got a request. It leaves out those whose period ended during the run.
func (h *History) bills() map[int32]bill {
	judged := make([]bool, len(h.Plan.Limits))
	for i, l := range h.Plan.Limits {
		judged[i] = h.Plan.isBudget(l) && len(h.renewals(l)) == 0
	}
	all := map[int32]bill{}
	for i := range h.Records {
		q := h.requestOf(&h.Records[i])
		for _, key := range q.keys {
			if !judged[h.Limits[key]] {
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

// judgeSpending compares the bills with the holders' levels. It returns nil if there are no budgets, or the run was stopped.
func (j *judge) judgeSpending(refusals *Refusals) *Spending {
	bills := j.bills()
	if len(bills) == 0 || j.Stopped {
		return nil
	}
	s := &Spending{Budgets: len(bills), WronglyRefused: refusals.ofBudgets}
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

// notForgotten is the name of the promise about forgotten spending.
const notForgotten = "no spending is forgotten"

// promises returns the lines of the verdict about s.
func (s *Spending) promises() []Promise {
	line := func(p Promise, tokens int64, keys []int32) Promise {
		p.Bound, p.Seen, p.Kept = "0 tokens", fmt.Sprintf("%d of %d", tokens, s.Spent), tokens == 0
		if len(keys) > 0 {
			p.Key, p.Seen = keyName(int(keys[0])), p.Seen+"; "+plural(len(keys), "key")
		}
		return p
	}
	forgotten := line(Promise{Number: 3, Half: TooMuch, Name: notForgotten}, s.Forgotten, s.forgottenKeys)
	if s.Unread > 0 {
		forgotten.Kept = false
		forgotten.Seen += fmt.Sprintf(", and %d of %s could not be read at the end", s.Unread, plural(s.Budgets, "budget"))
	}
	return []Promise{forgotten, line(Promise{Number: refusalPromise, Half: TooLittle, Name: "no spending is made up"}, s.Overcharged, s.overchargedKeys)}
}
