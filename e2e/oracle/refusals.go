package oracle

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A RefusalReport has the wrong refusals of a history. A refusal is wrong if one ideal bucket had its tokens, and the
// Tolerance, at every moment of the call, however the other calls are ordered.
//
// Refusals with the same times count as one request for several limits, and are wrong only if each of them is.
type RefusalReport struct {
	Judged bool           `json:"judged"` // false if the history has too many calls that were not admitted
	Wrong  int            `json:"wrong"`  // lines of the history
	Keys   []WrongRefusal `json:"keys"`   // sorted, the key with most wrong refusals first
}

// A WrongRefusal is the first wrong refusal of a key.
type WrongRefusal struct {
	Key   string `json:"key"`
	Limit string `json:"limit"`
	Wrong int    `json:"wrong"` // number of the key's wrong refusals
	Line  int    `json:"line"`
	Began Moment `json:"began"`
	Cost  int64  `json:"cost"`
	Spare int64  `json:"spare"` // tokens that the bucket had beyond the tolerance during the whole call
}

// A refusal is a denied call.
type refusal struct {
	Span
	cost   int64
	spare  int64 // set by measure
	line   int32
	exempt bool
}

// hadTokens reports whether r is wrong, provided that its request had no other limit.
func (r *refusal) hadTokens() bool { return !r.exempt && r.spare >= max(r.cost, 1) }

// A refusalBook has the calls of one account that decide whether its refusals were right.
type refusalBook struct {
	charges *Charges
	refused []refusal
}

// add adds c, which is on the given line of the history.
func (b *refusalBook) add(line int32, c *Call) {
	b.charges.Add(c)
	if c.Outcome == Denied {
		b.refused = append(b.refused, refusal{Span: Span{c.Began.Unix, c.Ended.Unix}, cost: c.Cost, line: line, exempt: c.Exempt})
	}
}

// measure records the spare tokens at each refusal.
func (b *refusalBook) measure(l bucket.Limit, skew time.Duration) error {
	if len(b.refused) == 0 {
		return nil
	}
	levels, err := NewLevels(l, b.charges.All(), Tolerance(l), skew)
	if err != nil {
		return err
	}
	for i := range b.refused {
		r := &b.refused[i]
		r.spare = levels.Spare(r.From, r.To)
	}
	return nil
}

// addForRefusals keeps c for the judgement of refusals. If there are too many calls, it drops all of them, because a
// part of a history could lead to false complaints.
func (l *Ledger) addForRefusals(of account, line int32, c *Call) {
	if c.Outcome != Admitted || c.Exempt {
		l.others++
	}
	if l.hasDroppedRefusals() {
		l.books = nil
		return
	}
	if l.books == nil {
		l.books = map[account]*refusalBook{}
	}
	b := l.books[of]
	if b == nil {
		b = &refusalBook{charges: NewCharges(of.limit)}
		l.books[of] = b
	}
	b.add(line, c)
}

// hasDroppedRefusals reports whether the history has too many calls for a judgement of refusals.
func (l *Ledger) hasDroppedRefusals() bool { return l.others > cmp.Or(l.MaxKept, MaxKept) }

// judgeRefusals returns the report on the refusals so far.
func (l *Ledger) judgeRefusals() (RefusalReport, error) {
	report := RefusalReport{Judged: !l.hasDroppedRefusals(), Keys: []WrongRefusal{}}
	for of, b := range l.books {
		if err := b.measure(of.limit, l.Skew); err != nil {
			return report, fmt.Errorf("key %q: %w", of.key, err)
		}
	}
	wrong := l.wrongRequests()
	for of, b := range l.books {
		first := WrongRefusal{Key: of.key, Limit: of.limit.String()}
		for _, r := range b.refused {
			if !wrong[r.Span] {
				continue
			}
			first.Wrong++
			if first.Wrong == 1 {
				first.Line, first.Began, first.Cost, first.Spare = int(r.line), Moment{r.From, l.number}, r.cost, r.spare
			}
		}
		if first.Wrong > 0 {
			report.Wrong, report.Keys = report.Wrong+first.Wrong, append(report.Keys, first)
		}
	}
	slices.SortFunc(report.Keys, func(a, b WrongRefusal) int {
		return cmp.Or(cmp.Compare(b.Wrong, a.Wrong), cmp.Compare(a.Line, b.Line))
	})
	return report, nil
}

// wrongRequests returns the times of the requests that were refused although all their limits had the tokens. Lines
// with the same times need the sum of their costs if they are for the same bucket.
func (l *Ledger) wrongRequests() map[Span]bool {
	wrong := map[Span]bool{}
	for _, b := range l.books {
		for _, r := range b.refused {
			if r.hadTokens() {
				wrong[r.Span] = true
			}
		}
	}
	for _, b := range l.books {
		costs := map[Span]int64{}
		for _, r := range b.refused {
			if !wrong[r.Span] {
				continue
			}
			costs[r.Span] += r.cost
			r.cost = costs[r.Span]
			if !r.hadTokens() {
				delete(wrong, r.Span)
			}
		}
	}
	return wrong
}
