package api

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// How long a reservation without ttl_ms is kept.
const (
	reserveFor = time.Minute
	acquireFor = 10 * time.Second
)

// serveReserve answers POST /v1/reserve: a check whose cost is settled later by its ID, within ttl_ms or, by default,
// a minute.
func (h *handler) serveReserve(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveReservation(w, r, k, reserveFor)
}

// serveAcquire answers POST /v1/acquire: a reservation of a limit such as "concurrency 20". It is kept for ttl_ms or,
// by default, 10 seconds, and each request with the same ID renews it for the same duration.
func (h *handler) serveAcquire(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveReservation(w, r, k, acquireFor)
}

// serveReservation reads and answers checks that make reservations. ttl is the default for checks without ttl_ms.
func (h *handler) serveReservation(w http.ResponseWriter, r *http.Request, k *buffers, ttl time.Duration) error {
	d := &k.decoder
	*d = decoder{scanner: scanner{data: k.body}, limits: h.limits, checks: d.checks[:0], reserve: ttl, slots: ttl == acquireFor}
	if err := d.decode(); err != nil {
		return notJudged(h.limiter, err)
	}
	return h.answerChecks(w, r, k)
}

// makeReservation turns the check c into a reservation. It returns an error if c's cost or limit does not allow that.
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

// serveSettle answers POST /v1/settle.
func (h *handler) serveSettle(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveSettlement(w, r, k, true)
}

// serveCancel answers POST /v1/cancel and POST /v1/release: it settles a reservation at a cost of 0.
func (h *handler) serveCancel(w http.ResponseWriter, r *http.Request, k *buffers) error {
	return h.serveSettlement(w, r, k, false)
}

// serveSettlement reads a settlement and answers it. The body has a cost only if the flag costs is set.
func (h *handler) serveSettlement(w http.ResponseWriter, r *http.Request, k *buffers, costs bool) error {
	d := &k.decoder
	*d = decoder{scanner: scanner{data: k.body, in: single}, limits: h.limits, checks: d.checks[:0]}
	s, err := d.readSettlement(costs)
	if err != nil {
		return notJudged(h.limiter, err)
	}
	said, err := h.limiter.Settle(r.Context(), s)
	if err != nil {
		return err
	}
	if len(said) != 1 {
		return fmt.Errorf("got %d results for one settlement", len(said))
	}
	k.out.Write(appendSettled(k.out.AvailableBuffer(), &said[0]))
	writeJSON(w, http.StatusOK, k.out.Bytes())
	return nil
}

// appendSettled appends the body of an answer of POST /v1/settle.
func appendSettled(b []byte, s *bucket.Settled) []byte {
	b = append(b, `{"known":`...)
	b = strconv.AppendBool(b, s.Known)
	b = append(b, `,"reserved":`...)
	b = strconv.AppendInt(b, s.Reserved, 10)
	b = append(b, `,"charged":`...)
	b = strconv.AppendInt(b, s.Charged, 10)
	return append(b, "}\n"...)
}

// readSettlement reads the body of POST /v1/settle if the flag costs is set, and otherwise that of POST /v1/cancel.
func (d *decoder) readSettlement(costs bool) (bucket.Settlement, error) {
	var r bucket.Request
	outcome := bucket.NoOutcome
	known := []string{"key", "id"}
	if costs {
		known = append(known, "cost", "ttl_ms", "outcome")
	}
	err := d.readObject("the body", func(name []byte) error {
		switch field := string(name); {
		case field == "key":
			return d.readText(hasKey, "key", &r.Key, validKey)
		case field == "id":
			return d.readText(hasID, "id", &r.ID, validID)
		case field == "cost" && costs:
			return d.readCost(&r)
		case field == "ttl_ms" && costs:
			return d.readTTL(&r.Reserve)
		case field == "outcome" && costs:
			return readWord(d, hasOutcome, "outcome", &outcome, outcomeWords())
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
	case costs && d.seen&(hasCost|hasTTL) == 0:
		return s, fmt.Errorf("%w: cost is missing; set it to the actual cost, or set ttl_ms to renew the reservation", transport.ErrRequest)
	case d.seen&hasCost != 0 && d.seen&hasTTL != 0:
		return s, fmt.Errorf("%w: both cost and ttl_ms are set; use cost to settle the reservation, or ttl_ms to renew it", transport.ErrRequest)
	}
	return s, checkSettlement(&s)
}

// checkSettlement validates s.
func checkSettlement(s *bucket.Settlement) error {
	if s.Renew > 0 && s.Outcome != bucket.NoOutcome {
		return fmt.Errorf("%w: a renewal cannot have an outcome; send it with the final cost", transport.ErrRequest)
	}
	return s.Check()
}

// readSettlements converts ms to settlements and validates them.
func readSettlements(ms []*pb.Settlement) ([]bucket.Settlement, error) {
	if n := len(ms); n == 0 || n > MaxChecks {
		return nil, fmt.Errorf("%w: %d settlements; expected 1 to %d", transport.ErrRequest, n, MaxChecks)
	}
	all := make([]bucket.Settlement, len(ms))
	for i, m := range ms {
		outcome, err := outcomeOf(m.GetOutcome())
		all[i] = bucket.Settlement{Key: m.GetKey(), ID: m.GetId(), Cost: m.GetCost(), Renew: time.Duration(m.GetRenewNs()), Outcome: outcome}
		if err == nil {
			err = checkSettlement(&all[i])
		}
		if err != nil {
			return nil, fmt.Errorf("settlements[%d]: %w", i, err)
		}
	}
	return all, nil
}
