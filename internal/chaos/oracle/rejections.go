package oracle

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file is the part of Ledger, the history verifier, that finds false rejections. An account is
// one key under one limit. The tolerance covers tokens that may be out on lease.

// A RefusalReport lists false rejections: those for which an ideal bucket had the tokens plus the
// Tolerance throughout the call, in every ordering.
//
// Rejections with the same times form one multi-limit request, and are false only if all are.
type RefusalReport struct {
	Judged bool           `json:"judged"` // false if the history has too many calls that were not admitted
	Wrong  int            `json:"wrong"`  // lines of the history
	Keys   []WrongRefusal `json:"keys"`   // sorted, the key with most false rejections first
}

// A WrongRefusal is a key's first false rejection.
type WrongRefusal struct {
	Key   string `json:"key"`
	Limit string `json:"limit"`
	Wrong int    `json:"wrong"` // number of the key's false rejections
	Line  int    `json:"line"`
	Began Moment `json:"began"`
	Cost  int64  `json:"cost"`
	Spare int64  `json:"spare"` // tokens that the bucket had beyond the tolerance during the whole call
}

type rejection struct {
	Span
	cost   int64
	spare  int64 // set by measure
	line   int32
	exempt bool
}

// hadTokens reports whether r is wrong, provided that its request had no other limit.
func (r *rejection) hadTokens() bool { return !r.exempt && r.spare >= max(r.cost, 1) }

// A rejectionLog has what is needed to verify one account's rejections.
type rejectionLog struct {
	charges  *Charges
	rejected []rejection
}

func (b *rejectionLog) add(line int32, c *Call) {
	b.charges.Add(c)
	if c.Outcome == Denied {
		b.rejected = append(b.rejected, rejection{Span: Span{c.Began.Unix, c.Ended.Unix}, cost: c.Cost, line: line, exempt: c.Exempt})
	}
}

// measure records the spare tokens at each rejection.
func (b *rejectionLog) measure(l bucket.Limit, skew time.Duration) error {
	if len(b.rejected) == 0 {
		return nil
	}
	levels, err := NewLevels(l, b.charges.All(), Tolerance(l), skew)
	if err != nil {
		return err
	}
	for i := range b.rejected {
		r := &b.rejected[i]
		r.spare = levels.Spare(r.From, r.To)
	}
	return nil
}

// trackRejections records c. Beyond MaxKept it drops everything, because a partial history could
// yield false reports.
func (l *Ledger) trackRejections(of account, line int32, c *Call) {
	if c.Outcome != Admitted || c.Exempt {
		l.others++
	}
	if l.hasTooManyRejections() {
		l.rejections = nil
		return
	}
	if l.rejections == nil {
		l.rejections = map[account]*rejectionLog{}
	}
	b := l.rejections[of]
	if b == nil {
		b = &rejectionLog{charges: NewCharges(of.limit)}
		l.rejections[of] = b
	}
	b.add(line, c)
}

func (l *Ledger) hasTooManyRejections() bool { return l.others > cmp.Or(l.MaxKept, MaxKept) }

func (l *Ledger) verifyRejections() (RefusalReport, error) {
	report := RefusalReport{Judged: !l.hasTooManyRejections(), Keys: []WrongRefusal{}}
	for of, b := range l.rejections {
		if err := b.measure(of.limit, l.Skew); err != nil {
			return report, fmt.Errorf("key %q: %w", of.key, err)
		}
	}
	wrong := l.falselyRejected()
	for of, b := range l.rejections {
		first := WrongRefusal{Key: of.key, Limit: of.limit.String()}
		for _, r := range b.rejected {
			if !wrong[r.Span] {
				continue
			}
			first.Wrong++
			if first.Wrong == 1 {
				first.Line, first.Began, first.Cost, first.Spare = int(r.line), Moment{r.From, l.numericTimes}, r.cost, r.spare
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

// falselyRejected returns the spans of rejected requests whose limits all had the tokens. Costs add
// up for lines with the same times and bucket.
func (l *Ledger) falselyRejected() map[Span]bool {
	wrong := map[Span]bool{}
	for _, b := range l.rejections {
		for _, r := range b.rejected {
			if r.hadTokens() {
				wrong[r.Span] = true
			}
		}
	}
	for _, b := range l.rejections {
		costs := map[Span]int64{}
		for _, r := range b.rejected {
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
