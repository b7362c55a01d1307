package store

import (
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// Retries with the same request ID share a charge, which may be refunded only after all of them
// have rolled back (released it).

// holdModel tracks which attempts hold which charge.
type holdModel struct {
	by         map[*charge]map[Attempt]bool
	final      map[*charge]bool
	last       map[idKey]*charge // the last charge of each request ID
	admissions map[*charge]machineAdmission
	refunded   map[*charge]bool
}

func newHoldModel() holdModel {
	return holdModel{
		map[*charge]map[Attempt]bool{}, map[*charge]bool{}, map[idKey]*charge{}, map[*charge]machineAdmission{}, map[*charge]bool{},
	}
}

// recordCheck records a check's holds. Without an attempt, duplicates finalize their charges.
func (c *holdModel) recordCheck(requests []*bucket.Request, holds []Hold, hold bool, notes []machineAdmission, charged map[idKey]bool) {
	if !hold {
		for _, r := range requests {
			k := idKey{partOf(r.Key), r.ID, r.Key}
			if charged[k] {
				delete(c.last, k)
			} else if r.ID != "" && r.Cost > 0 {
				c.final[c.last[k]] = true
			}
		}
		return
	}
	for _, h := range holds {
		if c.by[h.charge] == nil {
			part, key := h.of()
			c.by[h.charge] = map[Attempt]bool{}
			c.last[idKey{part, h.charge.id, key}] = h.charge
			c.admissions[h.charge], notes = notes[0], notes[1:]
		}
		c.by[h.charge][h.attempt] = true
	}
}

// release reports whether releasing h refunded its charge.
func (c *holdModel) release(t *rapid.T, h Hold) bool {
	delete(c.by[h.charge], h.attempt)
	if !h.charge.refunded || c.refunded[h.charge] {
		return false
	}
	c.refunded[h.charge] = true
	if len(c.by[h.charge]) > 0 || c.final[h.charge] {
		t.Fatalf("%+v is refunded, and %d others hold it (final: %v)", h.charge, len(c.by[h.charge]), c.final[h.charge])
	}
	return true
}
