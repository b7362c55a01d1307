package peer

import (
	"errors"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Maximum encoded sizes, excluding strings.
const (
	requestBytes = 124
	checkBytes   = 219
)

// maxEncodedSize bounds the encoded size of req in bytes, or fails if no peer would accept it.
func maxEncodedSize(req *protocol.Request) (int, error) {
	if err := validateBody(req); err != nil {
		return 0, fmt.Errorf("%w: %w", protocol.ErrInvalidRequest, err)
	}
	if req.Op.HasBody() {
		return requestBytes + len(req.Holder) + len(req.Borrower) + len(req.Body), nil
	}
	if n := len(req.Checks); n < 1 || n > protocol.MaxChecks {
		return 0, fmt.Errorf("%w: it has %d checks: expected 1 to %d", protocol.ErrInvalidRequest, n, protocol.MaxChecks)
	}
	size := requestBytes + len(req.Holder) + len(req.Borrower)
	for i := range req.Checks {
		r := &req.Checks[i].Request
		if len(r.Key) > bucket.MaxKey || len(r.ID) > bucket.MaxID || len(r.Limit.Zone) > maxZone {
			return 0, fmt.Errorf("%w: check %d: %w", protocol.ErrInvalidRequest, i, validateStrings(r))
		}
		size += checkBytes + len(r.Key) + len(r.ID) + len(r.Limit.Zone)
	}
	return size, nil
}

// appendRequest encodes req with its remaining timeout, wait.
func appendRequest(b []byte, req *protocol.Request, wait time.Duration) []byte {
	b, at := begin(b, 3)
	b = appendUint(b, 1, uint64(req.Op))
	b = appendFixed(b, 2, req.Epoch)
	b = appendText(b, 3, string(req.Holder))
	b = appendUint(b, 4, uint64(req.Hop))
	b = appendUint(b, 5, uint64(wait))
	for i := range req.Checks {
		b = appendCheck(b, &req.Checks[i])
	}
	b = appendUint(b, 7, req.Hold)
	b = appendBytes(b, 8, req.Body)
	b = appendUint(b, 9, uint64(req.Kept))
	b = appendUint(b, 10, uint64(req.Returned))
	b = appendUint(b, 11, uint64(req.Lease))
	b = appendUint(b, 12, req.Ticket)
	b = appendUint(b, 13, req.Serial)
	b = appendText(b, 14, req.Borrower)
	b = appendBool(b, 15, req.IsConditional)
	return end(b, at)
}

func appendCheck(b []byte, c *protocol.Check) []byte {
	b, at := begin(b, 6)
	b = appendUint(b, 1, uint64(c.Partition))
	b = appendUint(b, 2, uint64(c.Term))
	b = appendText(b, 3, c.Request.Key)
	b = appendLimit(b, &c.Request.Limit)
	b = appendUint(b, 5, uint64(c.Request.Cost))
	b = appendText(b, 6, c.Request.ID)
	b = appendUint(b, 7, uint64(c.Request.OnLost))
	durability, coldStart := bucket.WireNumbers(c.Request.Durability, c.Request.ColdStart)
	b = appendUint(b, 8, uint64(durability))
	b = appendUint(b, 9, uint64(coldStart))
	b = appendUint(b, 10, uint64(c.Request.Reserve))
	b = appendBool(b, 11, c.Request.Served)
	b = appendBool(b, 12, c.Request.HasMaxDelay)
	b = appendUint(b, 13, uint64(c.Request.MaxDelay))
	b = appendUint(b, 14, uint64(c.Outcome))
	b = appendUint(b, 15, uint64(c.BlockFor))
	b = appendWide(b, 16, uint64(c.Renew))
	b = appendWide(b, 17, protowire.EncodeBool(c.AllPartitions))
	b = appendWide(b, 18, protowire.EncodeBool(c.Request.AwaitsCopies))
	b = appendWide(b, 19, c.Version)
	return end(b, at)
}

func appendLimit(b []byte, l *bucket.Limit) []byte {
	b, at := begin(b, 4)
	b = appendUint(b, 1, uint64(l.Tokens))
	b = appendUint(b, 2, uint64(l.Per))
	b = appendUint(b, 3, uint64(l.Burst))
	b = appendUint(b, 4, uint64(l.Queue))
	b = appendUint(b, 5, uint64(l.Window))
	b = appendText(b, 6, l.Zone)
	b = appendUint(b, 7, uint64(l.Ban.First))
	b = appendUint(b, 8, uint64(l.Ban.Max))
	return end(b, at)
}

// decodeRequest decodes b into req, appending its checks to checks. req aliases both slices, and is
// unusable after an error.
func decodeRequest(b []byte, req *protocol.Request, checks []protocol.Check) ([]protocol.Check, error) {
	*req = protocol.Request{}
	var op, hop uint64
	from := len(checks)
	c := cursor{b: b}
	for tag := c.next(); tag != 0; tag = c.next() {
		switch tag {
		case 1<<3 | asVarint:
			op = c.varint()
		case 2<<3 | asFixed64:
			req.Epoch = c.fixed64()
		case 3<<3 | asBytes:
			req.Holder = ring.Member(c.text())
		case 4<<3 | asVarint:
			hop = c.varint()
		case 5<<3 | asVarint:
			req.Wait = time.Duration(c.varint())
		case 6<<3 | asBytes:
			if len(checks)-from == protocol.MaxChecks {
				return checks[:from], fmt.Errorf("it has more than %d checks", protocol.MaxChecks)
			}
			checks = append(checks, protocol.Check{})
			if err := decodeCheck(c.bytes(), &checks[len(checks)-1]); err != nil {
				return checks[:from], fmt.Errorf("check %d: %w", len(checks)-1-from, err)
			}
		case 7<<3 | asVarint:
			req.Hold = c.varint()
		case 8<<3 | asBytes:
			req.Body = c.bytes()
		case 9<<3 | asVarint:
			req.Kept = int64(c.varint())
		case 10<<3 | asVarint:
			req.Returned = int64(c.varint())
		case 11<<3 | asVarint:
			req.Lease = time.Duration(c.varint())
		case 12<<3 | asVarint:
			req.Ticket = c.varint()
		case 13<<3 | asVarint:
			req.Serial = c.varint()
		case 14<<3 | asBytes:
			req.Borrower = c.text()
		case 15<<3 | asVarint:
			req.IsConditional = c.varint() != 0
		default:
			c.skip(tag)
		}
	}
	if c.required != 0 {
		return checks[:from], c.requiredError()
	}
	req.Op, req.Hop, req.Checks = protocol.Op(op), uint8(hop), checks[from:len(checks):len(checks)]
	if err := validateRequest(req, uint32(op), uint32(hop), c.bad); err != nil {
		return checks[:from], err
	}
	return checks, nil
}

func validateRequest(req *protocol.Request, op, hop uint32, bad bool) error {
	switch {
	case bad:
		return errors.New("its bytes cannot be decoded")
	case op > uint32(protocol.OpBlock):
		return fmt.Errorf("op is %d, which is unknown", op)
	case hop > 255:
		return fmt.Errorf("hop is %d: expected 0 to 255", hop)
	case req.Wait <= 0:
		return errors.New("wait is not positive")
	case len(req.Checks) == 0 && !req.Op.HasBody():
		return errors.New("it has no checks")
	case req.Op != protocol.OpRefund && req.Op != protocol.OpCollect && hasEmptyKey(req.Checks):
		return errors.New("a key is empty")
	case req.Kept < 0 || req.Returned < 0 || req.Lease < 0:
		return errors.New("rest, back or lease is negative")
	case len(req.Holder) > maxName || !utf8.ValidString(string(req.Holder)):
		return fmt.Errorf("holder: expected at most %d bytes of UTF-8", maxName)
	case req.Borrower != "" && (len(req.Borrower) > maxName || !utf8.ValidString(req.Borrower)):
		return fmt.Errorf("borrower: expected at most %d bytes of UTF-8", maxName)
	}
	return validateBody(req)
}

// validateBody requires a body and no checks for control messages (Op.HasBody), and no body otherwise.
func validateBody(req *protocol.Request) error {
	switch n := len(req.Body); {
	case !req.Op.HasBody() && n > 0:
		return fmt.Errorf("its body has %d bytes: expected none with checks", n)
	case req.Op.HasBody() && len(req.Checks) > 0:
		return fmt.Errorf("it tells and has %d checks: expected none", len(req.Checks))
	case req.Op.HasBody() && (n < 1 || n > protocol.MaxBody):
		return fmt.Errorf("its body has %d bytes: expected 1 to %d", n, protocol.MaxBody)
	}
	return nil
}

func hasEmptyKey(checks []protocol.Check) bool {
	for i := range checks {
		if checks[i].Request.Key == "" {
			return true
		}
	}
	return false
}

func decodeCheck(b []byte, k *protocol.Check) error {
	var partition, onLost, durability, coldStart, outcome uint64
	r := &k.Request
	c := cursor{b: b}
	for tag := c.next(); tag != 0; tag = c.next() {
		switch tag {
		case 1<<3 | asVarint:
			partition = c.varint()
		case 2<<3 | asVarint:
			k.Term = protocol.Term(c.varint())
		case 3<<3 | asBytes:
			r.Key = c.text()
		case 4<<3 | asBytes:
			if err := decodeLimit(c.bytes(), &r.Limit); err != nil {
				return err
			}
		case 5<<3 | asVarint:
			r.Cost = int64(c.varint())
		case 6<<3 | asBytes:
			r.ID = c.text()
		case 7<<3 | asVarint:
			onLost = c.varint()
		case 8<<3 | asVarint:
			durability = c.varint()
		case 9<<3 | asVarint:
			coldStart = c.varint()
		case 10<<3 | asVarint:
			r.Reserve = time.Duration(c.varint())
		case 11<<3 | asVarint:
			r.Served = c.varint() != 0
		case 12<<3 | asVarint:
			r.HasMaxDelay = c.varint() != 0
		case 13<<3 | asVarint:
			r.MaxDelay = time.Duration(c.varint())
		case 14<<3 | asVarint:
			outcome = c.varint()
		case 15<<3 | asVarint:
			k.BlockFor = time.Duration(c.varint())
		case 16<<3 | asVarint:
			k.Renew = time.Duration(c.varint())
		case 17<<3 | asVarint:
			k.AllPartitions = c.varint() != 0
		case 18<<3 | asVarint:
			r.AwaitsCopies = c.varint() != 0
		case 19<<3 | asVarint:
			k.Version = c.varint()
		default:
			c.skip(tag)
		}
	}
	if c.bad {
		return errors.New("its bytes cannot be decoded")
	}
	if c.required != 0 {
		return c.requiredError()
	}
	k.Partition, k.Outcome = ring.Partition(partition), bucket.Outcome(outcome)
	r.OnLost, r.Durability, r.ColdStart = bucket.OnLost(onLost), bucket.Durability(durability), bucket.ColdStart(coldStart)
	return validateCheck(k, uint32(partition), uint32(onLost), uint32(durability), uint32(coldStart), uint32(outcome))
}

func validateCheck(k *protocol.Check, partition, onLost, durability, coldStart, outcome uint32) error {
	r := &k.Request
	switch {
	case partition > 65535:
		return fmt.Errorf("partition is %d: expected at most 65535", partition)
	case r.Cost < 0 || r.Cost > bucket.MaxQuota:
		return fmt.Errorf("cost is %d tokens: expected 0 to %d", r.Cost, int64(bucket.MaxQuota))
	case r.Reserve < 0 || r.Reserve > bucket.MaxReserve:
		return fmt.Errorf("reserve is %dns: expected 0 to %d", r.Reserve, bucket.MaxReserve)
	case k.Renew < 0 || k.Renew > bucket.MaxReserve:
		return fmt.Errorf("renew is %dns: expected 0 to %d", k.Renew, bucket.MaxReserve)
	case onLost > uint32(bucket.Allow):
		return fmt.Errorf("on_lost is %d, which is unknown", onLost)
	case durability > uint32(bucket.Ephemeral):
		return fmt.Errorf("durability is %d, which is unknown", durability)
	case coldStart > uint32(bucket.Empty):
		return fmt.Errorf("cold_start is %d, which is unknown", coldStart)
	case outcome > uint32(bucket.Cleared):
		return fmt.Errorf("outcome is %d, which is unknown", outcome)
	case k.BlockFor < 0:
		return errors.New("block_for is negative")
	}
	return validateStrings(r)
}

func validateStrings(r *bucket.Request) error {
	switch {
	case len(r.Key) > bucket.MaxKey:
		return fmt.Errorf("key has %d bytes: expected at most %d", len(r.Key), bucket.MaxKey)
	case !utf8.ValidString(r.Key):
		return errors.New("key is not UTF-8")
	case len(r.ID) > bucket.MaxID || !utf8.ValidString(r.ID):
		return fmt.Errorf("id: expected at most %d bytes of UTF-8", bucket.MaxID)
	case len(r.Limit.Zone) > maxZone || !utf8.ValidString(r.Limit.Zone):
		return fmt.Errorf("zone: expected at most %d bytes of UTF-8", maxZone)
	}
	return nil
}

// decodeLimit leaves numeric validation to the deciding node.
func decodeLimit(b []byte, l *bucket.Limit) error {
	window := uint64(l.Window)
	c := cursor{b: b}
	for tag := c.next(); tag != 0; tag = c.next() {
		switch tag {
		case 1<<3 | asVarint:
			l.Tokens = int64(c.varint())
		case 2<<3 | asVarint:
			l.Per = time.Duration(c.varint())
		case 3<<3 | asVarint:
			l.Burst = int64(c.varint())
		case 4<<3 | asVarint:
			l.Queue = int64(c.varint())
		case 5<<3 | asVarint:
			window = c.varint()
		case 6<<3 | asBytes:
			l.Zone = c.text()
		case 7<<3 | asVarint:
			l.Ban.First = time.Duration(c.varint())
		case 8<<3 | asVarint:
			l.Ban.Max = time.Duration(c.varint())
		default:
			c.skip(tag)
		}
	}
	if c.bad {
		return errors.New("limit: its bytes cannot be decoded")
	}
	if c.required != 0 {
		return fmt.Errorf("limit: %w", c.requiredError())
	}
	if uint32(window) > math.MaxUint8 || !bucket.Window(window).IsAsked() {
		return fmt.Errorf("limit: window is %d, which is unknown", uint32(window))
	}
	l.Window = bucket.Window(window)
	return nil
}
