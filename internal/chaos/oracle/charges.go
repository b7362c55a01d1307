package oracle

import "slices"

import "github.com/noriahq/noria/bucket"

// Charges collects everything that the calls for one key may have taken from its bucket.
type Charges struct {
	slots bool // the limit is a concurrency limit
	all   []Charge
	ids   map[string]int32 // index in all of each request ID
}

// NewCharges returns empty Charges for limit.
func NewCharges(limit bucket.Limit) *Charges {
	return &Charges{slots: limit.Window == bucket.Concurrency}
}

// Add records what c may have taken. An admission was charged before its response, and holds a slot
// until Freed. A call that is exempt or got no response may be charged at any time after it began.
// Other rejections take nothing.
//
// Calls with the same ID are charged once, before their first admission returns.
func (s *Charges) Add(c *Call) {
	if c.Cost == 0 || c.Outcome == Denied && !c.Exempt {
		return
	}
	charge := Charge{From: c.Began.Unix, To: Forever, Cost: c.Cost}
	switch {
	case c.Outcome == Unanswered || c.Exempt:
	case !s.slots:
		charge.To = c.Ended.Unix
	case c.Freed != Moment{}:
		charge.To = max(c.Freed.Unix, c.Ended.Unix)
	}
	if i, again := s.ids[c.ID]; again {
		s.merge(&s.all[i], charge)
		return
	}
	if c.ID != "" {
		if s.ids == nil {
			s.ids = map[string]int32{}
		}
		s.ids[c.ID] = int32(len(s.all))
	}
	s.all = append(s.all, charge)
}

// merge folds a retry into its call's charge.
func (s *Charges) merge(old *Charge, again Charge) {
	old.From, old.Cost = min(old.From, again.From), max(old.Cost, again.Cost)
	if s.slots {
		old.To = max(old.To, again.To) // the retry may have retaken the slot
	} else {
		old.To = min(old.To, again.To)
	}
}

// All returns the charges so far. The caller may append to the result, but must not change it.
func (s *Charges) All() []Charge { return slices.Clip(s.all) }
