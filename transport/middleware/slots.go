package middleware

import (
	"context"

	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// heldSlots are a running request's reservations under concurrency limits. The zero value has none.
type heldSlots struct {
	settler *settle.Settler
	held    []settle.Charge
}

func hasSlots(v *verdict.Verdict) bool {
	for i := range v.Limits {
		if v.Limits[i].Unit == verdict.Slots {
			return true
		}
	}
	return false
}

// keep makes s renew the slots that limits have reserved.
func (h *heldSlots) keep(s *settle.Settler, limits []verdict.Limit) {
	h.settler = s
	for i := range limits {
		if l := &limits[i]; l.Charged && l.Unit == verdict.Slots && l.Request.Cost > 0 {
			h.held = append(h.held, settle.Charge{Reservation: s.KeepAlive(l.Request, l.Degraded)})
		}
	}
}

// release frees the slots, even if ctx has ended.
func (h *heldSlots) release(ctx context.Context) {
	if len(h.held) > 0 {
		h.settler.Release(ctx, h.held)
		h.held = nil
	}
}
