// Package jsonscan reads JSON that arrives in pieces and may be truncated, which encoding/json cannot do.
package jsonscan

// maxDepth is the maximum nesting depth of JSON that a scanner reads. Real answers are less deeply nested.
const maxDepth = 512

// KeyDepth is the depth to which a scanner records keys, not counting arrays. Usage that is nested more deeply is not found.
const KeyDepth = 16

// NameLen is the length of the longest name with a meaning.
const NameLen = 32

// A state is the kind of text that a scanner expects next.
type state uint8

const (
	wantValue  state = iota // a value
	wantFirst               // a value, or the end of the array
	wantKey                 // a key
	firstKey                // a key, or the end of the object
	wantColon               // the colon after a key
	wantMore                // a comma, or the end of the current object or array
	inString                // the rest of a string, which may be a key
	inEscape                // the byte after a backslash
	inHex                   // the digits of a \u escape
	inNumber                // the rest of a number
	inFraction              // the rest of a number after its integer part
	inLiteral               // the rest of true, false or null
	atEnd                   // white space, or the next value if there may be several
	notJSON                 // the text is not JSON
)

// A Handler receives the content of JSON. K is its code for the names of fields, with 0 for those that do not matter.
type Handler[K ~uint8] interface {
	KeyOf(name []byte) K                               // returns the code of a name of at most NameLen bytes
	OnValue(s *Scanner[K], first byte)                 // a value begins
	OnOpen(s *Scanner[K])                              // an object has begun
	OnClose(s *Scanner[K])                             // an object is about to end
	OnText(s *Scanner[K], letters []byte)              // a piece of a string that is no key; see FirstByteOf for escapes
	OnStringEnd(s *Scanner[K])                         // that string has ended
	OnNumber(s *Scanner[K], n int64, hasFraction bool) // the integer part of a number without an exponent; 0 if it is negative
	EndEvent(s *Scanner[K])                            // an element of a top-level list has ended, or another top-level value follows
}

// A Scanner reads JSON piece by piece in bounded memory, and passes its content to a Handler. The zero value is ready
// to use. It accepts some invalid JSON, such as 1.2.3.
type Scanner[K ~uint8] struct {
	Several bool // further values may follow the first one, each of which is an event
	Lenient bool // NaN, Infinity and control characters in strings are accepted
	values  int  // number of values that were followed by another one

	state  state
	depth  int                   // number of open objects and arrays
	arrays [maxDepth / 64]uint64 // bit d is set if an array is open at depth d+1
	level  int                   // number of open objects
	path   [KeyDepth]K           // the keys that enclose the next value, for levels 1 to s.level; arrays do not count

	isKey   bool
	name    [NameLen]byte // the current string is a key
	length  int           // length of the current string, in bytes of UTF-8
	escaped [1]byte       // the value of an escape; a local variable would be allocated
	hex     rune
	digits  int // number of digits in hex

	number      int64
	negative    bool
	hasFraction bool // the number has digits other than 0 after its point
}

// Feed reads text. It returns the rest from the first byte that it does not accept, after which it accepts nothing.
func (s *Scanner[K]) Feed(text []byte, to Handler[K]) (rest []byte) {
	for i := 0; i < len(text); {
		switch s.state {
		case inString:
			i += s.readLetters(text[i:], to)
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

// IsAtEnd reports whether s has read the end of a top-level value, and only white space since.
func (s *Scanner[K]) IsAtEnd() bool { return s.state == atEnd }

// HasSeveral reports whether a second top-level value has begun.
func (s *Scanner[K]) HasSeveral() bool { return s.values > 0 }

// Depth returns the number of open objects and arrays.
func (s *Scanner[K]) Depth() int { return s.depth }

// Level returns the number of open objects.
func (s *Scanner[K]) Level() int { return s.level }

// IsComplete ends the text, and reports whether it was one complete JSON value.
func (s *Scanner[K]) IsComplete() bool {
	return s.state == atEnd || s.depth == 0 && (s.state == inNumber || s.state == inFraction || s.state == inLiteral)
}

// readByte reads b. It returns false if b has to be read again in the next state.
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

// readToken reads the first byte of a token. It returns false if b is not valid there, so that it counts as text.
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
		if s.Several {
			to.EndEvent(s)
			s.values++
			return s.beginValue(b, to)
		}
	default:
	}
	s.state = notJSON
	return false
}

// readAfterValue reads the byte after a value. It returns false if b is not valid there.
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

// beginValue reads the first byte of a value. It returns false if b is not valid there.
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

// openNested enters an object or array. It returns false if the nesting is too deep.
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

// closeNested leaves an object or array. Each element of a top-level list is an event, because Gemini streams such lists.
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

// endValue ends a value.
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

// readLetters reads the part of a string at the start of text, and returns its length.
func (s *Scanner[K]) readLetters(text []byte, to Handler[K]) int {
	for i, b := range text {
		switch {
		case b == '"':
			s.addLetters(text[:i], to)
			s.endString(to)
			return i + 1
		case b == '\\':
			s.addLetters(text[:i], to)
			s.state = inEscape
			return i + 1
		case b < ' ' && !s.Lenient:
			s.addLetters(text[:i], to)
			s.state = notJSON
			return i
		}
	}
	s.addLetters(text, to)
	return len(text)
}

// addLetters appends the given bytes to the current string.
func (s *Scanner[K]) addLetters(letters []byte, to Handler[K]) {
	if s.isKey {
		if s.length < len(s.name) {
			copy(s.name[s.length:], letters)
		}
	} else {
		to.OnText(s, letters)
	}
	s.length += len(letters)
}

// endString ends the current string.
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
