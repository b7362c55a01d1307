package chaos

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/oracle"
)

// Refusals is the judgement of all refused requests, including those of clients that hang up.
type Refusals struct {
	All      int            `json:"all"`
	Wrong    int            `json:"wrong"`             // the ideal bucket had the tokens and the tolerance
	Degraded int            `json:"degraded"`          // wrong refusals with a degraded answer
	Keys     int            `json:"keys"`              // keys with a wrong refusal
	Outside  map[string]int `json:"outside,omitempty"` // refusals that had their tokens but are outside the promise, by reason
	First    []WrongRefusal `json:"first,omitempty"`   // the first wrong refusal of each key, for at most 10 keys

	wrong      []oracle.Span // all wrong refusals, sorted by their beginning
	withQuorum []oracle.Span // all refusals that had their tokens, at nodes with a quorum

	ofBudgets int64 // cost of the wrong refusals that name a budget
}

// maxExamples is the largest length of Refusals.First.
const maxExamples = 10

// A WrongRefusal is a request that was refused although its limits had the tokens. Of several keys, it names the one
// with the fewest spare tokens.
type WrongRefusal struct {
	Key      string  `json:"key"`
	Limit    string  `json:"limit"`
	Cost     int64   `json:"cost"`
	Spare    int64   `json:"spare"` // tokens that the ideal bucket had beyond the tolerance during the whole request
	At       float64 `json:"at_s"`
	Took     float64 `json:"took_s"`
	Node     string  `json:"node"` // the node that was asked
	Degraded bool    `json:"degraded"`
	After    string  `json:"after,omitempty"` // the last fault that began before the answer
}

// A finding is a refused request with the key that had the fewest spare tokens.
type finding struct {
	request
	key   int32
	spare int64
}

// judgeRefusals judges all refusals of h.
func (h *History) judgeRefusals() Refusals {
	r := Refusals{Outside: map[string]int{}}
	seen := map[int32]bool{}
	for _, f := range h.measureRefusals() {
		r.All++
		if f.spare < f.cost {
			continue
		}
		why := h.excuseOf(&f.request)
		if why != noMajority {
			r.withQuorum = append(r.withQuorum, f.Span)
		}
		if why != "" {
			r.Outside[why]++
			continue
		}
		r.Wrong, r.wrong = r.Wrong+1, append(r.wrong, f.Span)
		if h.isBudget(f.key) {
			r.ofBudgets += f.cost
		}
		if f.degraded {
			r.Degraded++
		}
		if !seen[f.key] && len(r.First) < maxExamples {
			r.First = append(r.First, h.describeRefusal(&f))
		}
		seen[f.key] = true
	}
	r.Keys = len(seen)
	return r
}

// measureRefusals returns all refused requests with their spare tokens, sorted by time.
func (h *History) measureRefusals() []finding {
	charges := make([]*oracle.Charges, h.Plan.Keys+len(h.Shared))
	held := make([][]oracle.Charge, len(charges)) // by key: tokens that settlements return
	refused := make([][]int32, len(charges))      // by key: indices in all
	var all []finding
	for q := range h.requests() {
		for _, key := range q.keys {
			if charges[key] == nil {
				charges[key] = oracle.NewCharges(h.anyLimit(key).parsed)
			}
			c := h.callOf(&q, key)
			charges[key].Add(&c)
			if q.outcome == Allowed && q.refund > 0 {
				held[key] = append(held[key], oracle.Charge{From: q.From, To: cmp.Or(q.settled, oracle.Forever), Cost: q.refund})
			}
			if q.outcome == Denied {
				refused[key] = append(refused[key], int32(len(all)))
			}
		}
		if q.outcome == Denied {
			all = append(all, finding{request: q, spare: math.MaxInt64})
		}
	}
	for key, indices := range refused {
		if len(indices) == 0 {
			continue
		}
		levels := h.levelsOf(int32(key), charges[key], held[key])
		for _, i := range indices {
			if spare := levels.Spare(all[i].From, all[i].To); spare < all[i].spare {
				all[i].key, all[i].spare = int32(key), spare
			}
		}
	}
	slices.SortStableFunc(all, func(a, b finding) int { return cmp.Compare(a.From, b.From) })
	return all
}

// levelsOf returns the levels of a key's ideal bucket, with the charges of its calls and of the faults. The tokens in
// held come back when their charges end.
func (h *History) levelsOf(key int32, calls *oracle.Charges, held []oracle.Charge) *oracle.Levels {
	l, charges := h.anyLimit(key), slices.Concat(calls.All(), h.faultCharges(key))
	for i := range charges {
		c := &charges[i]
		if len(held) > 0 {
			c.To = oracle.Forever
		} else if c.To == oracle.Forever {
			c.To = h.chargedBy(c.From)
		}
	}
	if len(held) > 0 {
		l.parsed.Window = bucket.Concurrency // a quota with refunds is like slots, of which the spent ones are never free again
	}
	levels, _ := oracle.NewLevels(l.parsed, append(charges, held...), toleranceOf(l), 0) // fails only for windows
	return levels
}

// describeRefusal returns f for the verdict.
func (h *History) describeRefusal(f *finding) WrongRefusal {
	l := h.anyLimit(f.key)
	w := WrongRefusal{
		Key: h.anyName(f.key), Limit: l.Limit + either(h.isService, "", options(l)), Cost: f.cost, Spare: f.spare,
		At: f.From.Seconds(), Took: (f.To - f.From).Seconds(), Node: h.Nodes[f.asked], Degraded: f.degraded,
	}
	for _, fault := range h.Faults {
		if fault.Began <= f.To && fault.Kind != Slow {
			w.After = fault.label()
		}
	}
	return w
}

// label names f and its time, as in "kill b at 3s".
func (f Fault) label() string {
	return fmt.Sprintf("%s%s at %s", f.Kind, either(f.Node == "", "", " "+f.Node), brief(f.Began))
}

// refusalPromise is the number of the promise about refusals in the documented list.
const refusalPromise = 13

// promise returns the line of the verdict about r.
func (r *Refusals) promise() Promise {
	p := Promise{Number: refusalPromise, Half: TooLittle, Name: "nobody with tokens is refused", Bound: "0 requests", Kept: r.Wrong == 0}
	p.Seen = fmt.Sprintf("%d of %d rejections", r.Wrong, r.All)
	if r.Wrong > 0 {
		p.Seen += fmt.Sprintf(", %d degraded; %s", r.Degraded, plural(r.Keys, "key"))
		p.Key, p.Window = r.First[0].Key, "at "+brief(r.wrong[0].From)
	}
	return p
}

// summary returns one sentence about r, without the full stop.
func (r *Refusals) summary() string {
	text := fmt.Sprintf("%d of %s had tokens left", r.Wrong, plural(r.All, "rejected request"))
	if n := r.Outside[noMajority]; n > 0 {
		text += fmt.Sprintf(", and %d more at nodes without a quorum", n)
	}
	if n := r.Outside[shortDeadline]; n > 0 {
		text += fmt.Sprintf(", and %d more whose deadline expired before the holder responded", n)
	}
	if n := r.Outside[fullDisk]; n > 0 {
		text += fmt.Sprintf(", and %d more before a node with a full disk had to step down", n)
	}
	return text
}

// answeredIn returns the number of wrong refusals whose answer came in the half-open interval [from, to).
func (r *Refusals) answeredIn(from, to time.Duration) (count int) {
	for _, s := range r.wrong {
		if s.To >= from && s.To < to {
			count++
		}
	}
	return count
}
