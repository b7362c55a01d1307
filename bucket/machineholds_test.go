package bucket

import "pgregory.net/rapid"

// machineClaims is a plain model of holds: which attempts hold which charge.
type machineClaims struct {
	by    map[*charge]map[Attempt]bool
	good  map[*charge]bool             // charges that are final
	last  map[memoKey]*charge          // the last charge of each request ID
	notes map[*charge]machineAdmission // the admission of each charge
	ended map[*charge]bool             // charges that got a refund
}

func newMachineClaims() machineClaims {
	return machineClaims{map[*charge]map[Attempt]bool{}, map[*charge]bool{}, map[memoKey]*charge{}, map[*charge]machineAdmission{}, map[*charge]bool{}}
}

// took records the holds of a check. The slice notes has the admissions of the charged requests. A check without an
// attempt makes recalled charges final.
func (c *machineClaims) took(requests []*Request, holds []Hold, hold bool, notes []machineAdmission, charged map[memoKey]bool) {
	if !hold {
		for _, r := range requests {
			k := memoKey{partOf(r.Key), r.ID, r.Key}
			if charged[k] {
				delete(c.last, k)
			} else if r.ID != "" && r.Cost > 0 {
				c.good[c.last[k]] = true
			}
		}
		return
	}
	for _, h := range holds {
		if c.by[h.charge] == nil {
			part, key := h.Of()
			c.by[h.charge] = map[Attempt]bool{}
			c.last[memoKey{part, h.charge.id, key}] = h.charge
			c.notes[h.charge], notes = notes[0], notes[1:]
		}
		c.by[h.charge][h.attempt] = true
	}
}

// gaveUp records that h was given up, and reports whether its charge got a refund.
func (c *machineClaims) gaveUp(t *rapid.T, h Hold) bool {
	delete(c.by[h.charge], h.attempt)
	if !h.charge.refunded || c.ended[h.charge] {
		return false
	}
	c.ended[h.charge] = true
	if len(c.by[h.charge]) > 0 || c.good[h.charge] {
		t.Fatalf("%+v is given back, and %d others hold it (for good: %v)", h.charge, len(c.by[h.charge]), c.good[h.charge])
	}
	return true
}
