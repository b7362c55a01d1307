package api

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	pb "github.com/noriahq/noria/transport/noriapb"
)

const (
	defaultReserveTTL = time.Minute
	defaultAcquireTTL = 10 * time.Second
)

// serveReserve handles a check whose cost is settled later by ID.
func (h *handler) serveReserve(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveReservation(w, r, k, defaultReserveTTL)
}

// serveAcquire reserves a concurrency slot. Repeating the ID renews it.
func (h *handler) serveAcquire(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveReservation(w, r, k, defaultAcquireTTL)
}

// serveReservation uses ttl for checks without ttl_ms.
func (h *handler) serveReservation(w http.ResponseWriter, r *http.Request, k *buffers, ttl time.Duration) error {
	d := h.decoderOf(k)
	d.reserve, d.slots = ttl, ttl == defaultAcquireTTL
	if err := d.decode(); err != nil {
		return capability.Count(h.meter, err)
	}
	return h.respondToChecks(w, r, k)
}

func (d *decoder) makeReservation(c *check) error {
	r := &c.req
	switch {
	case r.Cost == 0:
		return fmt.Errorf("%w: %s is 0; expected the number of tokens to reserve", bucket.ErrCost, d.in.fieldName("cost"))
	case d.slots && r.Limit.Window != bucket.Concurrency && r.Limit.Window != bucket.DenyAll:
		return fmt.Errorf(`%w: %s is %q; expected a limit such as "concurrency 20"`, bucket.ErrReserve, d.in.fieldName("limit"), c.text)
	case r.Reserve == 0:
		r.Reserve = d.reserve
	}
	return nil
}

func (h *handler) serveSettle(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveSettlement(w, r, k, true)
}

// serveCancel handles /v1/cancel and /v1/release by settling at a cost of 0.
func (h *handler) serveCancel(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveSettlement(w, r, k, false)
}

func (h *handler) serveSettlement(w http.ResponseWriter, r *http.Request, k *buffers, withCost bool) error {
	d := h.decoderOf(k)
	s, err := d.readSettlement(withCost)
	if err != nil {
		return capability.Count(h.meter, err)
	}
	results, err := h.limiter.Settle(presence.OfHTTP(r), s)
	if err != nil {
		return err
	}
	if len(results) != 1 {
		return fmt.Errorf("got %d results for one settlement", len(results))
	}
	k.out.Write(appendSettled(k.out.AvailableBuffer(), &results[0]))
	writeJSON(w, http.StatusOK, k.out.Bytes())
	return nil
}

func appendSettled(b []byte, s *bucket.Settled) []byte {
	b = append(b, `{"known":`...)
	b = strconv.AppendBool(b, s.Known)
	b = append(b, `,"reserved":`...)
	b = strconv.AppendInt(b, s.Reserved, 10)
	b = append(b, `,"charged":`...)
	b = strconv.AppendInt(b, s.Charged, 10)
	return append(b, "}\n"...)
}

// readSettlement reads the body of /v1/settle if withCost is set, and of /v1/cancel otherwise.
func (d *decoder) readSettlement(withCost bool) (bucket.Settlement, error) {
	var r bucket.Request
	outcome := bucket.NoOutcome
	known := []string{"key", "id"}
	if withCost {
		known = append(known, "cost", "ttl_ms", "outcome")
	}
	err := d.readObject("the body", func(name []byte) error {
		switch field := string(name); {
		case field == "key":
			return d.readText(hasKey, "key", &r.Key, validKey)
		case field == "id":
			return d.readText(hasID, "id", &r.ID, validID)
		case field == "cost" && withCost:
			return d.readCost(&r)
		case field == "ttl_ms" && withCost:
			return d.readTTL(&r.Reserve)
		case field == "outcome" && withCost:
			return readEnum(d, hasOutcome, "outcome", &outcome, outcomeValues())
		default:
			return unknownField(d.in, field, known)
		}
	})
	if err == nil {
		err = d.checkEnd()
	}
	s := bucket.Settlement{Key: r.Key, ID: r.ID, Cost: r.Cost, Renew: r.Reserve, Outcome: outcome}
	switch {
	case err != nil:
		return s, err
	case d.seen&hasKey == 0:
		return s, missingKey(d.in)
	case s.ID == "":
		return s, fmt.Errorf("%w: id is missing; expected the ID of the reservation", bucket.ErrID)
	case withCost && d.seen&(hasCost|hasTTL) == 0:
		return s, fmt.Errorf("%w: cost is missing; set it to the actual cost, or set ttl_ms to renew the reservation", failure.ErrRequest)
	case d.seen&hasCost != 0 && d.seen&hasTTL != 0:
		return s, fmt.Errorf("%w: both cost and ttl_ms are set; use cost to settle the reservation, or ttl_ms to renew it",
			failure.ErrRequest)
	}
	return s, checkSettlement(&s)
}

func checkSettlement(s *bucket.Settlement) error {
	if s.Renew > 0 && s.Outcome != bucket.NoOutcome {
		return fmt.Errorf("%w: a renewal cannot have an outcome; send it with the final cost", failure.ErrRequest)
	}
	return s.Check()
}

func readSettlements(ms []*pb.Settlement) ([]bucket.Settlement, error) {
	if n := len(ms); n == 0 || n > MaxChecks {
		return nil, fmt.Errorf("%w: %d settlements; expected 1 to %d", failure.ErrRequest, n, MaxChecks)
	}
	all := make([]bucket.Settlement, len(ms))
	for i, m := range ms {
		outcome, err := outcomeOf(m.GetOutcome())
		all[i] = bucket.Settlement{
			Key: m.GetKey(), ID: m.GetId(), Cost: m.GetCost(), Renew: time.Duration(m.GetRenewNs()), Outcome: outcome,
		}
		if err == nil {
			err = checkSettlement(&all[i])
		}
		if err != nil {
			return nil, fmt.Errorf("settlements[%d]: %w", i, err)
		}
	}
	return all, nil
}
