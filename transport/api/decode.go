package api

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
)

// A decoder reads the body of POST /v1/check.
type decoder struct {
	*scanner
	limits *limitCache
	checks []check
	many   bool // the body has the form {"checks":[...]}
	seen   fields

	reserve time.Duration // if not 0, checks without ttl_ms reserve for this long
	slots   bool          // accept Concurrency limits only
}

// decoderOf returns k's decoder, at the start of k's body.
func (h *handler) decoderOf(k *buffers) *decoder {
	k.scanner.reset(k.body)
	k.decoder = decoder{scanner: &k.scanner, limits: h.limits, checks: k.decoder.checks[:0]}
	return &k.decoder
}

// fields is a set of fields of one object.
type fields uint16

// The fields of a check and, after them, of the body.
const (
	hasKey fields = 1 << iota
	hasLimit
	hasCost
	hasID
	hasName
	hasDurability
	hasOnLost
	hasColdStart
	hasTTL
	hasChecks
	hasOutcome
	hasDuration
)

func checkFields() []string {
	return []string{"key", "limit", "cost", "id", "name", "durability", "on_lost", "cold_start", "ttl_ms"}
}

// decode reads the whole body: either the fields of one check, or a field "checks" with an array of checks.
func (d *decoder) decode() error {
	one := check{req: bucket.Request{Cost: 1}}
	if err := d.readObject("the body", func(name []byte) error { return d.bodyField(&one, name) }); err != nil {
		return err
	}
	if err := d.checkEnd(); err != nil {
		return err
	}
	switch {
	case d.seen == hasChecks:
		d.many = true
		return validCount(len(d.checks))
	case d.seen&hasChecks != 0:
		return fmt.Errorf("%w: the body mixes checks with the fields of a single check; move those fields into an entry of checks",
			failure.ErrRequest)
	}
	d.checks = append(d.checks, one)
	return d.complete(&d.checks[0])
}

// bodyField reads a top-level field. Fields other than "checks" are stored in *one.
func (d *decoder) bodyField(one *check, name []byte) error {
	if string(name) != "checks" {
		return d.checkField(one, name)
	}
	if err := d.markSeen(hasChecks, "checks"); err != nil {
		return err
	}
	body := d.seen
	defer func() { d.seen, d.in = body, single }()
	return d.readArray("checks", d.readItem)
}

func (d *decoder) readItem(i int) error {
	if i == MaxChecks {
		return tooManyChecks()
	}
	d.in, d.seen = checkIndex(i), 0
	d.checks = append(d.checks, check{req: bucket.Request{Cost: 1}})
	c := &d.checks[i]
	if err := d.readObject("", func(name []byte) error { return d.checkField(c, name) }); err != nil {
		return err
	}
	return d.complete(c)
}

// complete verifies that c's fields are present and consistent.
func (d *decoder) complete(c *check) error {
	switch {
	case d.seen&hasKey == 0:
		return missingKey(d.in)
	case d.seen&hasLimit == 0:
		return missingLimit(d.in)
	}
	if d.reserve > 0 {
		if err := d.makeReservation(c); err != nil {
			return err
		}
	}
	if err := validReserve(d.in, &c.req, c.text); err != nil {
		return err
	}
	return validBurst(d.in, c.req.Cost, limitText{c.req.Limit, c.text})
}

func (d *decoder) markSeen(f fields, name string) error {
	if d.seen&f != 0 {
		return d.fail("%s appears twice; send it once", d.in.fieldName(name))
	}
	d.seen |= f
	return nil
}

func (d *decoder) checkField(c *check, name []byte) (err error) {
	r := &c.req
	switch string(name) {
	case "key":
		return d.readText(hasKey, "key", &r.Key, validKey)
	case "id":
		return d.readText(hasID, "id", &r.ID, validID)
	case "name":
		return d.readText(hasName, "name", &c.name, validName)
	case "limit":
		return d.readLimit(c)
	case "cost":
		return d.readCost(r)
	case "durability":
		return readEnum(d, hasDurability, "durability", &r.Durability, durabilityValues())
	case "on_lost":
		return readEnum(d, hasOnLost, "on_lost", &r.OnLost, onLostValues())
	case "cold_start":
		return readEnum(d, hasColdStart, "cold_start", &r.ColdStart, coldStartValues())
	case "ttl_ms":
		return d.readTTL(&r.Reserve)
	}
	known := checkFields()
	if d.in == single {
		known = append(known, "checks")
	}
	return unknownField(d.in, string(name), known)
}

func (d *decoder) readText(f fields, name string, v *string, valid func(checkIndex, string) error) error {
	if err := d.markSeen(f, name); err != nil {
		return err
	}
	raw, err := d.readString(name)
	if err != nil {
		return err
	}
	*v = string(raw)
	return valid(d.in, *v)
}

func (d *decoder) readLimit(c *check) error {
	if err := d.markSeen(hasLimit, "limit"); err != nil {
		return err
	}
	raw, err := d.readString("limit")
	if err != nil {
		return err
	}
	known, err := d.limits.parse(d.in, string(raw))
	c.req.Limit, c.text = known.limit, known.text
	return err
}

func (d *decoder) readCost(r *bucket.Request) (err error) {
	if err := d.markSeen(hasCost, "cost"); err != nil {
		return err
	}
	if r.Cost, err = d.readInteger("cost"); err != nil {
		return err
	}
	return validCost(d.in, r.Cost)
}

func (d *decoder) readTTL(v *time.Duration) error {
	if err := d.markSeen(hasTTL, "ttl_ms"); err != nil {
		return err
	}
	ms, err := d.readInteger("ttl_ms")
	if err != nil {
		return err
	}
	*v = time.Duration(ms) * time.Millisecond
	return validTTL(d.in, ms)
}

func readEnum[T ~uint8](d *decoder, f fields, name string, v *T, known []enumValue[T]) error {
	if err := d.markSeen(f, name); err != nil {
		return err
	}
	raw, err := d.readString(name)
	if err != nil {
		return err
	}
	words := make([]string, len(known))
	for i, k := range known {
		if string(raw) == k.name {
			*v = k.value
			return nil
		}
		words[i] = k.name
	}
	return unknownEnumValue(d.in, name, string(raw), words)
}

type enumValue[T any] struct {
	name  string
	value T
}

func durabilityValues() []enumValue[bucket.Durability] {
	return []enumValue[bucket.Durability]{{"none", bucket.Ephemeral}, {"async", bucket.Async}, {"sync", bucket.Sync}}
}

func onLostValues() []enumValue[bucket.OnLost] {
	return []enumValue[bucket.OnLost]{{"deny", bucket.Deny}, {"allow", bucket.Allow}, {"share", bucket.Share}}
}

// coldStartValues lists how a bucket may start after a failover has lost its state.
func coldStartValues() []enumValue[bucket.ColdStart] {
	return []enumValue[bucket.ColdStart]{{"full", bucket.Full}, {"empty", bucket.Empty}}
}

func outcomeValues() []enumValue[bucket.Outcome] {
	return []enumValue[bucket.Outcome]{{"counted", bucket.Counted}, {"cleared", bucket.Cleared}}
}

// resetKey reads the body of POST /v1/reset.
func (d *decoder) resetKey() (string, error) {
	var key string
	err := d.readObject("the body", func(name []byte) error {
		if string(name) != "key" {
			return unknownField(d.in, string(name), []string{"key"})
		}
		return d.readText(hasKey, "key", &key, validKey)
	})
	if err == nil {
		err = d.checkEnd()
	}
	if err == nil && d.seen&hasKey == 0 {
		err = missingKey(d.in)
	}
	return key, err
}
