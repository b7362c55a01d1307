package chaos

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file finds false rejections by replaying each key's requests against an ideal bucket. The
// tolerance covers tokens that are out on lease. In a hang-up step, clients disconnect and retry. A
// budget is a sync quota on nodes with disks, and a Promise is one guarantee's result.

// Refusals summarizes all rejected requests, including those of hang-up steps.
type Refusals struct {
	All      int            `json:"all"`
	Wrong    int            `json:"wrong"`             // false rejections: the ideal bucket had the tokens plus the tolerance
	Degraded int            `json:"degraded"`          // included in Wrong
	Keys     int            `json:"keys"`              // keys with a false rejection
	Outside  map[string]int `json:"outside,omitempty"` // exempt rejections that had tokens, by reason
	First    []WrongRefusal `json:"first,omitempty"`   // the first per key, for at most 10 keys

	wrong      []oracle.Span // sorted by start
	withQuorum []oracle.Span // rejections that had tokens, at nodes with a quorum

	ofBudgets int64 // cost of false rejections by budgets
}

const maxExamples = 10

// A WrongRefusal is a false rejection. It names the request's key with the fewest spare tokens.
type WrongRefusal struct {
	Key      string  `json:"key"`
	Limit    string  `json:"limit"`
	Cost     int64   `json:"cost"`
	Spare    int64   `json:"spare"` // the ideal bucket's minimum during the request, beyond the tolerance
	At       float64 `json:"at_s"`
	Took     float64 `json:"took_s"`
	Node     string  `json:"node"` // the receiving node
	Degraded bool    `json:"degraded"`
	After    string  `json:"after,omitempty"` // the last fault that began before the response
}

// A rejection is a denied request with its key that had the fewest spare tokens.
type rejection struct {
	request
	key   int32
	spare int64
}

func (h *History) verifyRejections() Refusals {
	r := Refusals{Outside: map[string]int{}}
	seen := map[int32]bool{}
	for _, f := range h.measureRejections() {
		r.All++
		if f.spare < f.cost {
			continue
		}
		why := h.exemptionOf(&f.request)
		if why != noQuorum {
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
			r.First = append(r.First, h.describeRejection(&f))
		}
		seen[f.key] = true
	}
	r.Keys = len(seen)
	return r
}

// measureRejections returns all rejections, sorted by time.
func (h *History) measureRejections() []rejection {
	all := slices.Concat(h.measureSpareTokens(false), h.measureSpareTokens(true))
	slices.SortStableFunc(all, func(a, b rejection) int { return cmp.Compare(a.From, b.From) })
	return all
}

// measureSpareTokens returns either the degraded rejections or the others.
//
// A rejection's own possible charge counts only after its end, or rejections would excuse themselves
// and each other. But a holder cannot tell that its response was lost, so for its decisions, the
// charge of a degraded rejection counts from the start.
func (h *History) measureSpareTokens(degraded bool) []rejection {
	charges := make([]*oracle.Charges, h.Plan.Keys+len(h.Shared))
	held := make([][]oracle.Charge, len(charges)) // by key: tokens that settlements return
	rejected := make([][]int32, len(charges))     // by key: indices in all
	var all []rejection
	for q := range h.requests() {
		isMeasured := q.outcome == Denied && q.degraded == degraded
		for _, key := range q.keys {
			if charges[key] == nil {
				charges[key] = oracle.NewCharges(h.anyLimit(key).parsed)
			}
			c := h.callOf(&q, key)
			if q.outcome == Denied && (degraded || !q.degraded) {
				c.Began.Unix = q.To + 1
			}
			charges[key].Add(&c)
			if q.outcome == Allowed && q.refund > 0 {
				held[key] = append(held[key], oracle.Charge{From: q.From, To: cmp.Or(q.settled, oracle.Forever), Cost: q.refund})
			}
			if isMeasured {
				rejected[key] = append(rejected[key], int32(len(all)))
			}
		}
		if isMeasured {
			all = append(all, rejection{request: q, spare: math.MaxInt64})
		}
	}
	banned := h.mayBanFrom(func(key int32) *oracle.Levels { return h.levelsOf(key, charges[key], nil) })
	for key, indices := range rejected {
		if len(indices) == 0 {
			continue
		}
		levels := h.levelsOf(int32(key), charges[key], held[key])
		for _, i := range indices {
			spare := levels.Spare(all[i].From, all[i].To)
			if from, ok := banned[int32(key)]; ok && from <= all[i].To {
				spare = 0
			}
			if spare < all[i].spare {
				all[i].key, all[i].spare = int32(key), spare
			}
		}
	}
	return all
}

// levelsOf models a key's ideal bucket, charged with calls and faults. Tokens in held return when
// their charges end.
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
		l.parsed.Window = bucket.Concurrency // models refunds as released slots
	}
	levels, _ := oracle.NewLevels(l.parsed, append(charges, held...), toleranceOf(l), 0) // fails only for windows
	return levels
}

func (h *History) describeRejection(f *rejection) WrongRefusal {
	l := h.anyLimit(f.key)
	w := WrongRefusal{
		Key: h.anyName(f.key), Limit: l.Limit + either(h.isService, "", formatOptions(l)), Cost: f.cost, Spare: f.spare,
		At: f.From.Seconds(), Took: (f.To - f.From).Seconds(), Node: h.Nodes[f.node], Degraded: f.degraded,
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
	return fmt.Sprintf("%s%s at %s", f.Kind, either(f.Node == "", "", " "+f.Node), formatDuration(f.Began))
}

// rejectionGuarantee is the guarantee's number in the manual.
const rejectionGuarantee = 13

func (r *Refusals) guarantee() Promise {
	p := Promise{
		Number: rejectionGuarantee, Half: TooLittle, Name: "nobody with tokens is refused", Bound: "0 requests", Kept: r.Wrong == 0,
	}
	p.Seen = fmt.Sprintf("%d of %d rejections", r.Wrong, r.All)
	if r.Wrong > 0 {
		p.Seen += fmt.Sprintf(", %d degraded; %s", r.Degraded, plural(r.Keys, "key"))
		p.Key, p.Window = r.First[0].Key, "at "+formatDuration(r.wrong[0].From)
	}
	return p
}

func (r *Refusals) summary() string {
	text := fmt.Sprintf("%d of %s had tokens left", r.Wrong, plural(r.All, "rejected request"))
	if n := r.Outside[noQuorum]; n > 0 {
		text += fmt.Sprintf(", and %d more at nodes without a quorum", n)
	}
	if n := r.Outside[shortDeadline]; n > 0 {
		text += fmt.Sprintf(", and %d more whose deadline expired before the holder responded", n)
	}
	if n := r.Outside[fullDisk]; n > 0 {
		text += fmt.Sprintf(", and %d more before a node with a full disk had to step down", n)
	}
	if n := r.Outside[unknownSpend]; n > 0 {
		text += fmt.Sprintf(", and %d more whose spend was unknown", n)
	}
	return text
}

// countIn counts the false rejections that returned in [from, to).
func (r *Refusals) countIn(from, to time.Duration) (count int) {
	for _, s := range r.wrong {
		if s.To >= from && s.To < to {
			count++
		}
	}
	return count
}
