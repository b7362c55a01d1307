package llm

// maxDepth is the maximum nesting depth of JSON that a scanner reads. Real answers are less deeply nested.
const maxDepth = 512

// keyDepth is the depth to which a scanner records keys, not counting arrays. Usage that is nested more deeply is not found.
const keyDepth = 16

// nameLen is the length of the longest name with a meaning.
const nameLen = 32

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

// A scanner reads JSON piece by piece in bounded memory, and passes its content to an answer. The zero value is ready
// to use. It accepts some invalid JSON, such as 1.2.3. After text that it does not accept, it counts the rest as plain
// text.
type scanner struct {
	several bool // further values may follow the first one, each of which is an event
	values  int  // number of values that were followed by another one

	state  state
	depth  int                   // number of open objects and arrays
	arrays [maxDepth / 64]uint64 // bit d is set if an array is open at depth d+1
	level  int                   // number of open objects
	path   [keyDepth]key         // the keys that enclose the next value, for levels 1 to s.level; arrays do not count

	isKey  bool
	name   [nameLen]byte // the current string is a key
	length int           // length of the current string, in bytes of UTF-8
	hex    rune
	digits int // number of digits in hex

	number      int64
	negative    bool
	hasFraction bool // the number has digits other than 0 after its point
}

// feed reads text and records its content in the given answer.
func (s *scanner) feed(text []byte, to *answer) {
	for i := 0; i < len(text); {
		switch s.state {
		case inString:
			i += s.readLetters(text[i:], to)
		case notJSON:
			to.onInvalid(text[i:])
			return
		default:
			if s.readByte(text[i], to) {
				i++
			}
		}
	}
}

// isComplete ends the text, and reports whether it was one complete JSON value.
func (s *scanner) isComplete() bool {
	return s.state == atEnd || s.depth == 0 && (s.state == inNumber || s.state == inFraction || s.state == inLiteral)
}

// readByte reads b. It returns false if b has to be read again in the next state.
func (s *scanner) readByte(b byte, to *answer) bool {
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
func (s *scanner) readToken(b byte, to *answer) bool {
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
		if s.several {
			to.endEvent(s)
			s.values++
			return s.beginValue(b, to)
		}
	default:
	}
	s.state = notJSON
	return false
}

// readAfterValue reads the byte after a value. It returns false if b is not valid there.
func (s *scanner) readAfterValue(b byte, to *answer) bool {
	array := s.inArray()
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
func (s *scanner) beginValue(b byte, to *answer) bool {
	to.onValue(s, b)
	switch {
	case b == '"':
		s.state, s.isKey, s.length = inString, false, 0
	case b == '{', b == '[':
		return s.openNested(b == '[', to)
	case b == '-':
		s.state, s.number, s.negative = inNumber, 0, true
	case b >= '0' && b <= '9':
		s.state, s.number, s.negative = inNumber, int64(b-'0'), false
	case b == 't', b == 'f', b == 'n':
		s.state = inLiteral
	default:
		s.state = notJSON
		return false
	}
	return true
}

// openNested enters an object or array. It returns false if the nesting is too deep.
func (s *scanner) openNested(array bool, to *answer) bool {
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
	if s.level < keyDepth {
		s.path[s.level] = noKey
	}
	to.onOpen(s)
	return true
}

// closeNested leaves an object or array. Each element of a top-level list is an event, because Gemini streams such lists.
func (s *scanner) closeNested(to *answer) {
	if !s.inArray() {
		to.onClose(s)
		s.level--
	}
	s.depth--
	s.endValue()
	if s.depth == 1 && s.inArray() {
		to.endEvent(s)
	}
}

// isList reports whether the text is a list that is still open.
func (s *scanner) isList() bool { return s.depth > 0 && s.arrays[0]&1 != 0 }

// isElement reports whether the innermost open value is an element of an array, other than a top-level list.
func (s *scanner) isElement() bool {
	d := s.depth - 2
	return d > 0 && s.arrays[d/64]>>(d%64)&1 != 0
}

// endValue ends a value.
func (s *scanner) endValue() {
	s.state = wantMore
	if s.depth == 0 {
		s.state = atEnd
	}
}

// inArray reports whether the innermost open value is an array.
func (s *scanner) inArray() bool {
	d := s.depth - 1
	return s.arrays[d/64]>>(d%64)&1 != 0
}

// keyAt returns the recorded key at level, which is 1 or more.
func (s *scanner) keyAt(level int) key {
	if level >= keyDepth {
		return noKey
	}
	return s.path[level]
}

// leafKey returns the key of the next value, or of the array around it.
func (s *scanner) leafKey() key { return s.keyAt(s.level) }

// readLetters reads the part of a string at the start of text, and returns its length.
func (s *scanner) readLetters(text []byte, to *answer) int {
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
		case b < ' ':
			s.addLetters(text[:i], to)
			s.state = notJSON
			return i
		}
	}
	s.addLetters(text, to)
	return len(text)
}

// addLetters appends the given bytes to the current string.
func (s *scanner) addLetters(letters []byte, to *answer) {
	if s.isKey {
		if s.length < len(s.name) {
			copy(s.name[s.length:], letters)
		}
	} else {
		to.onText(s, letters)
	}
	s.length += len(letters)
}

// endString ends the current string.
func (s *scanner) endString(to *answer) {
	if !s.isKey {
		to.onStringEnd(s)
		s.endValue()
		return
	}
	s.state = wantColon
	if s.level < keyDepth {
		s.path[s.level] = noKey
		if s.length <= len(s.name) {
			s.path[s.level] = keyOf(s.name[:s.length])
		}
	}
}
