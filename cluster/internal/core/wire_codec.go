package core

import (
	"cmp"
	"encoding/binary"
	"strings"
)

// A tagged record is a sequence of fields in ascending order of their numbers, and then a zero byte.
// Each field begins with a varint tag, which has its number and its wire type. Zero values are omitted.

// A field is a field's number. A reader skips an unknown one below firstRequired, and rejects the
// message otherwise.
type field uint64

// firstRequired equals protocol.FirstRequiredField.
const firstRequired field = 1000

// A wireType says what follows a tag, so that a reader can skip a field that it does not know.
type wireType uint64

const (
	wireFlag    wireType = iota // nothing; the value is true
	wireVarint                  // signed values use zigzag encoding
	wireBytes                   // a length, and the bytes
	wireRecords                 // a count, and the records
)

const wireTypeBits = 2

// Bounds on the work and memory that one message can demand. No valid message comes near them.
const (
	maxRecords = 1 << 16
	maxNesting = 8
)

// A codec either encodes or decodes tagged records, so that one list of fields serves both. Encoding
// never writes through the pointers that it is given, and decoding expects zero values behind them.
type codec struct {
	isDecoding bool

	b      []byte // the output
	limits limitTable

	r       reader
	records int // decoded so far
}

func newDecoding(b []byte) codec {
	return codec{isDecoding: true, r: reader{all: string(b)}}
}

// tag writes f's tag if isSet, or reads it if present. It reports whether the value follows.
func (c *codec) tag(f field, t wireType, isSet bool) bool {
	return (isSet || c.isDecoding) && c.putOrFind(uint64(f)<<wireTypeBits|uint64(t))
}

func (c *codec) putOrFind(want uint64) bool {
	if !c.isDecoding {
		c.b = binary.AppendUvarint(c.b, want)
		return true
	}
	for r := &c.r; ; {
		start := r.at
		tag := r.uint()
		switch number := tag >> wireTypeBits; {
		case tag == want:
			return true
		case tag == 0 || number > want>>wireTypeBits:
			r.at = start
			return false
		case number == want>>wireTypeBits:
			r.fail("field %d has the wrong wire type", number)
		default:
			r.skipUnknown(tag)
		}
	}
}

// end ends a record.
func (c *codec) end() {
	if !c.isDecoding {
		c.b = append(c.b, 0)
		return
	}
	for tag := c.r.uint(); tag != 0; tag = c.r.uint() {
		c.r.skipUnknown(tag)
	}
}

// endsEarly ends a decoded record that has no more fields. It saves looking for the rare ones.
func (c *codec) endsEarly() bool { return c.isDecoding && c.r.skipByte(0) }

func (r *reader) skipUnknown(tag uint64) {
	if f := field(tag >> wireTypeBits); f >= firstRequired {
		r.fail("it has the unknown required field %d; upgrade the node that received it", f)
	}
	r.skipValue(tag, 0)
}

func (r *reader) skipValue(tag uint64, depth int) {
	switch wireType(tag & (1<<wireTypeBits - 1)) {
	case wireFlag:
	case wireVarint:
		r.uint()
	case wireBytes:
		r.text(r.left())
	case wireRecords:
		if depth == maxNesting {
			r.fail("records are nested more than %d deep", maxNesting)
		}
		for range r.count(1) {
			for inner := r.uint(); inner != 0; inner = r.uint() {
				r.skipValue(inner, depth+1)
			}
		}
	}
}

func flagField(c *codec, f field, v *bool) {
	if c.tag(f, wireFlag, *v) && c.isDecoding {
		*v = true
	}
}

// uintField rejects a decoded value above most.
func uintField[T ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int](c *codec, f field, v *T, most T) {
	switch {
	case !c.tag(f, wireVarint, *v != 0):
	case c.isDecoding:
		if n := c.r.uint(); n <= uint64(most) {
			*v = T(n)
		} else {
			c.r.fail("field %d is %d, which is more than %d", f, n, uint64(most))
		}
	default:
		c.b = binary.AppendUvarint(c.b, uint64(*v))
	}
}

func intField[T ~int64](c *codec, f field, v *T) {
	switch {
	case !c.tag(f, wireVarint, *v != 0):
	case c.isDecoding:
		*v = T(c.r.int())
	default:
		c.b = binary.AppendVarint(c.b, int64(*v))
	}
}

// textField decodes at most most bytes, which alias the whole message.
func textField(c *codec, f field, v *string, most int) {
	switch {
	case !c.tag(f, wireBytes, *v != ""):
	case c.isDecoding:
		*v = c.r.text(most)
	default:
		c.b = appendText(c.b, *v)
	}
}

// ownedTextField is textField for a string that a store retains.
func ownedTextField(c *codec, f field, v *string, most int) {
	textField(c, f, v, most)
	if c.isDecoding {
		*v = strings.Clone(*v)
	}
}

// recordsField begins a list of count records. It returns the count, which is read if decoding.
func recordsField(c *codec, f field, count int) int {
	switch {
	case !c.tag(f, wireRecords, count > 0):
		return 0
	case c.isDecoding:
		count = c.r.uintUpTo(uint64(min(c.r.left(), maxRecords-c.records)))
		c.records += count
	default:
		c.b = binary.AppendUvarint(c.b, uint64(count))
	}
	return count
}

// listField begins a list of records, and returns it for the caller to visit. Decoding allocates
// it, from the arena if that is not nil.
func listField[T any](c *codec, f field, list *[]T, from *arena[T]) []T {
	switch count := recordsField(c, f, len(*list)); {
	case !c.isDecoding || count == 0:
	case from != nil:
		*list = from.take(count)
	default:
		*list = make([]T, count)
	}
	return *list
}

// optionalField begins a record that may be nil, and reports whether it follows. Decoding allocates it.
func optionalField[T any](c *codec, f field, v **T) bool {
	if !c.tag(f, wireRecords, *v != nil) {
		return false
	}
	if !c.isDecoding {
		c.b = append(c.b, 1)
		return true
	}
	*v = new(T)
	return c.r.uintUpTo(1) == 1
}

// packedField is a list whose entries have no tags, because thousands must fit in a message. Such
// entries cannot gain a field; add a list next to theirs.
func packedField[T any](c *codec, f field, list *[]T, encode func([]byte, []T) []byte, decode func(*reader) []T) {
	switch {
	case !c.tag(f, wireBytes, len(*list) > 0):
	case c.isDecoding:
		inner := reader{all: c.r.text(c.r.left())}
		*list = decode(&inner)
		c.r.err = cmp.Or(c.r.err, inner.finish())
	default:
		packed := encode(nil, *list)
		c.b = append(binary.AppendUvarint(c.b, uint64(len(packed))), packed...)
	}
}
