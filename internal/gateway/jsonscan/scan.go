// Package jsonscan scans chunked and possibly truncated JSON, which encoding/json cannot.
package jsonscan

// maxDepth exceeds the nesting of real responses.
const maxDepth = 512

// KeyDepth is the object depth to which keys are recorded. Deeper usage is not found.
const KeyDepth = 16

// NameLen is the longest recognized field name.
const NameLen = 32

type state uint8

const (
	wantValue state = iota
	wantFirst       // a value or ]
	wantKey
	firstKey // a key or }
	wantColon
	wantMore // a comma or closing bracket
	inString // including keys
	inEscape
	inHex // a \u escape
	inNumber
	inFraction
	inLiteral // true, false or null
	atEnd     // after a top-level value
	notJSON
)

// A Handler receives JSON content. K encodes field names, with 0 for irrelevant ones.
type Handler[K ~uint8] interface {
	KeyOf(name []byte) K                               // name has at most NameLen bytes
	OnValue(s *Scanner[K], first byte)                 // a value begins
	OnOpen(s *Scanner[K])                              // an object has begun
	OnClose(s *Scanner[K])                             // an object is about to end
	OnText(s *Scanner[K], letters []byte)              // a chunk of a string value; see FirstByteOf for escapes
	OnStringEnd(s *Scanner[K])                         // that string has ended
	OnNumber(s *Scanner[K], n int64, hasFraction bool) // integer part, or 0 if negative; skipped with an exponent
	EndEvent(s *Scanner[K])                            // an element of a top-level list has ended, or another top-level value follows
}

// A Scanner feeds JSON to a Handler incrementally, in bounded memory. The zero value is ready to
// use. It accepts some invalid JSON, such as 1.2.3.
type Scanner[K ~uint8] struct {
	AllowMultiple bool // accept a sequence of top-level values, each an event
	Lenient       bool // NaN, Infinity and control characters in strings are accepted
	values        int  // top-level values before the current one

	state  state
	depth  int                   // open objects and arrays
	arrays [maxDepth / 64]uint64 // bit d is set if an array is open at depth d+1
	level  int                   // open objects
	path   [KeyDepth]K           // enclosing keys, at levels 1 to s.level

	isKey   bool
	name    [NameLen]byte // the current key
	length  int           // of the current string, in bytes
	escaped [1]byte       // a local would escape to the heap
	hex     rune
	digits  int // number of digits in hex

	number      int64
	negative    bool
	hasFraction bool // has nonzero decimals
}

// Feed scans text. At the first invalid byte it stops for good and returns the rest.
func (s *Scanner[K]) Feed(text []byte, to Handler[K]) (rest []byte) {
	for i := 0; i < len(text); {
		switch s.state {
		case inString:
			i += s.readString(text[i:], to)
		case notJSON:
			return text[i:]
		default:
			if s.readByte(text[i], to) {
				i++
			}
		}
	}
	return nil
}

// Stop makes s accept no more text. A Handler may call it in KeyOf and OnStringEnd.
func (s *Scanner[K]) Stop() { s.state = notJSON }

// IsStopped reports whether s accepts no more text.
func (s *Scanner[K]) IsStopped() bool { return s.state == notJSON }

// IsAtEnd reports whether only whitespace has followed a top-level value.
func (s *Scanner[K]) IsAtEnd() bool { return s.state == atEnd }

// HasMultiple reports whether a second top-level value has begun.
func (s *Scanner[K]) HasMultiple() bool { return s.values > 0 }

// Depth returns the number of open objects and arrays.
func (s *Scanner[K]) Depth() int { return s.depth }

// Level returns the number of open objects.
func (s *Scanner[K]) Level() int { return s.level }

// IsComplete ends the text, and reports whether it was one complete JSON value.
func (s *Scanner[K]) IsComplete() bool {
	return s.state == atEnd || s.depth == 0 && (s.state == inNumber || s.state == inFraction || s.state == inLiteral)
}

// readByte returns false if b must be read again in the next state.
func (s *Scanner[K]) readByte(b byte, to Handler[K]) bool {
	switch s.state {
	case inEscape:
		return s.readEscape(b, to)
	case inHex:
		return s.readHexDigit(b, to)
	case inNumber, inFraction, inLiteral:
		return s.readScalar(b, to)
	default:
		if b == ' ' || b == '\t' || b == '\r' || b == '\n' {
			return true
		}
		return s.readToken(b, to)
	}
}

// readToken starts a token. Like the next two methods, it returns false if b is invalid.
func (s *Scanner[K]) readToken(b byte, to Handler[K]) bool {
	switch s.state {
	case wantValue, wantFirst:
		if b == ']' && s.state == wantFirst {
			s.closeNested(to)
			return true
		}
		return s.beginValue(b, to)
	case wantKey, firstKey:
		if b == '}' && s.state == firstKey {
			s.closeNested(to)
			return true
		}
		if b == '"' {
			s.state, s.isKey, s.length = inString, true, 0
			return true
		}
	case wantColon:
		if b == ':' {
			s.state = wantValue
			return true
		}
	case wantMore:
		if s.readAfterValue(b, to) {
			return true
		}
	case atEnd:
		if s.AllowMultiple {
			to.EndEvent(s)
			s.values++
			return s.beginValue(b, to)
		}
	default:
	}
	s.state = notJSON
	return false
}

func (s *Scanner[K]) readAfterValue(b byte, to Handler[K]) bool {
	array := s.InArray()
	switch {
	case b == ',' && array:
		s.state = wantValue
	case b == ',':
		s.state = wantKey
	case b == ']' && array, b == '}' && !array:
		s.closeNested(to)
	default:
		return false
	}
	return true
}

func (s *Scanner[K]) beginValue(b byte, to Handler[K]) bool {
	to.OnValue(s, b)
	switch {
	case b == '"':
		s.state, s.isKey, s.length = inString, false, 0
	case b == '{', b == '[':
		return s.openNested(b == '[', to)
	case b == '-':
		s.state, s.number, s.negative = inNumber, 0, true
	case b >= '0' && b <= '9':
		s.state, s.number, s.negative = inNumber, int64(b-'0'), false
	case b == 't', b == 'f', b == 'n', s.Lenient && (b == 'N' || b == 'I'):
		s.state = inLiteral
	default:
		s.state = notJSON
		return false
	}
	return true
}

// openNested returns false if the nesting is too deep.
func (s *Scanner[K]) openNested(array bool, to Handler[K]) bool {
	if s.depth == maxDepth {
		s.state = notJSON
		return false
	}
	word, bit := s.depth/64, uint64(1)<<(s.depth%64)
	s.arrays[word] &^= bit
	s.depth++
	if array {
		s.arrays[word] |= bit
		s.state = wantFirst
		return true
	}
	s.state = firstKey
	s.level++
	if s.level < KeyDepth {
		s.path[s.level] = 0
	}
	to.OnOpen(s)
	return true
}

// closeNested treats top-level list elements as events, because Gemini streams them.
func (s *Scanner[K]) closeNested(to Handler[K]) {
	if !s.InArray() {
		to.OnClose(s)
		s.level--
	}
	s.depth--
	s.endValue()
	if s.depth == 1 && s.InArray() {
		to.EndEvent(s)
	}
}

// IsList reports whether the text is a list that is still open.
func (s *Scanner[K]) IsList() bool { return s.depth > 0 && s.arrays[0]&1 != 0 }

// IsElement reports whether the innermost open value is an element of an array, other than a top-level list.
func (s *Scanner[K]) IsElement() bool {
	d := s.depth - 2
	return d > 0 && s.arrays[d/64]>>(d%64)&1 != 0
}

func (s *Scanner[K]) endValue() {
	s.state = wantMore
	if s.depth == 0 {
		s.state = atEnd
	}
}

// InArray reports whether the innermost open value is an array.
func (s *Scanner[K]) InArray() bool {
	d := s.depth - 1
	return s.arrays[d/64]>>(d%64)&1 != 0
}

// KeyAt returns the recorded key at level, which is 1 or more.
func (s *Scanner[K]) KeyAt(level int) K {
	if level >= KeyDepth {
		return 0
	}
	return s.path[level]
}

// LeafKey returns the key of the next value, or of the array around it.
func (s *Scanner[K]) LeafKey() K { return s.KeyAt(s.level) }

// readString returns the bytes consumed.
func (s *Scanner[K]) readString(text []byte, to Handler[K]) int {
	for i, b := range text {
		switch {
		case b == '"':
			s.appendString(text[:i], to)
			s.endString(to)
			return i + 1
		case b == '\\':
			s.appendString(text[:i], to)
			s.state = inEscape
			return i + 1
		case b < ' ' && !s.Lenient:
			s.appendString(text[:i], to)
			s.state = notJSON
			return i
		}
	}
	s.appendString(text, to)
	return len(text)
}

func (s *Scanner[K]) appendString(letters []byte, to Handler[K]) {
	if s.isKey {
		if s.length < len(s.name) {
			copy(s.name[s.length:], letters)
		}
	} else {
		to.OnText(s, letters)
	}
	s.length += len(letters)
}

func (s *Scanner[K]) endString(to Handler[K]) {
	if !s.isKey {
		s.endValue()
		to.OnStringEnd(s)
		return
	}
	s.state = wantColon
	if s.level < KeyDepth {
		s.path[s.level] = 0
		if s.length <= len(s.name) {
			s.path[s.level] = to.KeyOf(s.name[:s.length])
		}
	}
}
