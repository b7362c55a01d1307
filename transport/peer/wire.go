package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/noriahq/noria/cluster/protocol"
)

// This package encodes and decodes frames by hand. BenchmarkCodec compares that with the generated
// code.

// cursor reads the fields of one protobuf message. After a malformed field it is at its end, and
// bad is set.
type cursor struct {
	b   []byte
	at  int // read offset
	bad bool

	required protowire.Number // a required field that was skipped, or 0
}

// A tag is the field number << 3 | wire type.
const (
	asVarint  = uint64(protowire.VarintType)
	asFixed64 = uint64(protowire.Fixed64Type)
	asBytes   = uint64(protowire.BytesType)
)

// next returns the next field's tag, or 0 at the end.
func (c *cursor) next() uint64 {
	if c.at == len(c.b) {
		return 0
	}
	if tag := c.b[c.at]; 1<<3 <= tag && tag < 0x80 { // the usual tag has one byte
		c.at++
		return uint64(tag)
	}
	tag := c.varint()
	if tag < 1<<3 { // there is no field 0
		c.fail()
		return 0
	}
	return tag
}

// varint decodes a number like protowire.ConsumeVarint, but is small enough to be inlined.
func (c *cursor) varint() (v uint64) {
	for at, shift := c.at, uint(0); at < len(c.b); at, shift = at+1, shift+7 {
		b := c.b[at]
		if shift == 63 && b > 1 {
			break
		}
		v |= uint64(b&0x7f) << (shift & 63)
		if b < 0x80 {
			c.at = at + 1
			return v
		}
	}
	c.fail()
	return 0
}

func (c *cursor) fixed64() uint64 {
	v, n := protowire.ConsumeFixed64(c.b[c.at:])
	if n < 0 {
		c.fail()
		return 0
	}
	c.at += n
	return v
}

// bytes returns a length-delimited field, aliasing the message.
func (c *cursor) bytes() []byte {
	n := c.varint()
	if n > uint64(len(c.b)-c.at) {
		c.fail()
		return nil
	}
	from := c.at
	c.at += int(n)
	return c.b[from:c.at:c.at]
}

// text is bytes as a string, also aliasing the message.
func (c *cursor) text() string {
	b := c.bytes()
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// skip skips an unknown field.
func (c *cursor) skip(tag uint64) {
	num, typ := protowire.DecodeTag(tag)
	if !num.IsValid() {
		c.fail()
		return
	}
	n := protowire.ConsumeFieldValue(num, typ, c.b[c.at:])
	if n < 0 {
		c.fail()
		return
	}
	c.at += n
	if num >= protocol.FirstRequiredField {
		c.required = num
	}
}

// requiredError returns the error for a message in which c.required is set.
func (c *cursor) requiredError() error {
	return fmt.Errorf("field %d: %w", c.required, protocol.ErrRequiredField)
}

func (c *cursor) fail() { c.bad, c.at = true, len(c.b) }

// The append functions omit zero values. Except for appendWide, they write one-byte tags, and so
// require field numbers below 16.

// appendWide is appendUint for any field number.
func appendWide(b []byte, num protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(num)<<3|asVarint), v)
}

func appendUint(b []byte, num protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return binary.AppendUvarint(append(b, byte(num<<3)|byte(asVarint)), v) // it is inlined, unlike protowire.AppendVarint
}

func appendFixed(b []byte, num protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return protowire.AppendFixed64(append(b, byte(num<<3)|byte(asFixed64)), v)
}

func appendText(b []byte, num protowire.Number, s string) []byte {
	if s == "" {
		return b
	}
	return protowire.AppendString(append(b, byte(num<<3)|byte(asBytes)), s)
}

func appendBytes(b []byte, num protowire.Number, v []byte) []byte {
	if len(v) == 0 {
		return b
	}
	return protowire.AppendBytes(append(b, byte(num<<3)|byte(asBytes)), v)
}

func appendBool(b []byte, num protowire.Number, v bool) []byte {
	if !v {
		return b
	}
	return append(b, byte(num<<3)|byte(asVarint), 1)
}

// begin starts an embedded message, reserving one length byte, and returns the content's offset.
func begin(b []byte, num protowire.Number) (_ []byte, at int) {
	b = append(b, byte(num<<3)|byte(asBytes), 0)
	return b, len(b)
}

// end writes the length of the message at b[at:], moving the rare content of 128 bytes or more.
func end(b []byte, at int) []byte {
	n := len(b) - at
	if n < 0x80 {
		b[at-1] = byte(n)
		return b
	}
	more := protowire.SizeVarint(uint64(n)) - 1
	for range more {
		b = append(b, 0)
	}
	copy(b[at+more:], b[at:at+n])
	protowire.AppendVarint(b[:at-1], uint64(n))
	return b
}

// A frame is one stream message (peerpb.Frame), split into its fields. The hello, requests and
// responses are still encoded.
type frame struct {
	hello     []byte
	hasHello  bool
	seq       uint64
	requests  [][]byte
	responses [][]byte
	relayTo   []byte
	tunnel    []byte
	deferred  uint64
}

// Errors of frames that end the stream.
var (
	errFraming = errors.New("the bytes are not a frame")
	errTooMany = fmt.Errorf("more than %d items in a frame", maxItems)
)

// split parses b into parts that alias it, reusing f's slices.
func (f *frame) split(b []byte) error {
	*f = frame{requests: f.requests[:0], responses: f.responses[:0]}
	c := cursor{b: b}
	for tag := c.next(); tag != 0; tag = c.next() {
		switch tag {
		case 1<<3 | asBytes:
			f.hello, f.hasHello = append(f.hello, c.bytes()...), true
		case 2<<3 | asVarint:
			f.seq = c.varint()
		case 3<<3 | asBytes:
			f.requests = append(f.requests, c.bytes())
		case 4<<3 | asBytes:
			f.responses = append(f.responses, c.bytes())
		case 5<<3 | asBytes:
			f.relayTo = c.bytes()
		case 6<<3 | asBytes:
			f.tunnel = c.bytes()
		case 7<<3 | asVarint:
			f.deferred = c.varint()
		default:
			c.skip(tag)
		}
		if len(f.requests)+len(f.responses) > maxItems {
			return errTooMany
		}
	}
	if c.bad {
		return errFraming
	}
	return nil
}

// opening returns the hello of a stream's first frame.
func (f *frame) opening() (protocol.Hello, error) {
	if !f.hasHello {
		return protocol.Hello{}, errors.New("the first frame has no hello")
	}
	if len(f.requests)+len(f.responses) > 0 {
		return protocol.Hello{}, errors.New("the first frame has more than a hello")
	}
	return decodeHello(f.hello)
}

// appendSeq starts a frame with its first sequence number.
func appendSeq(b []byte, seq uint64) []byte { return appendUint(b, 2, seq) }

// appendDeferred encodes the notice that the batch whose first sequence number is seq was deferred.
func appendDeferred(b []byte, seq uint64) []byte { return appendUint(b, 7, seq) }
