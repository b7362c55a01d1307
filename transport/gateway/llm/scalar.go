package llm

import "math"

// readEscape reads the byte after a backslash.
func (s *scanner) readEscape(b byte, to *answer) bool {
	letter := b
	switch b {
	case 'u':
		s.state, s.hex, s.digits = inHex, 0, 0
		return true
	case '"', '\\', '/':
	case 'b':
		letter = '\b'
	case 'f':
		letter = '\f'
	case 'n':
		letter = '\n'
	case 'r':
		letter = '\r'
	case 't':
		letter = '\t'
	default:
		s.state = notJSON
		return false
	}
	s.state = inString
	s.addLetters([]byte{letter}, to)
	return true
}

// readHexDigit reads a digit of a \u escape.
func (s *scanner) readHexDigit(b byte, to *answer) bool {
	d := hexDigit(b)
	if d > 15 {
		s.state = notJSON
		return false
	}
	s.hex = s.hex<<4 | rune(d)
	if s.digits++; s.digits < 4 {
		return true
	}
	s.state = inString
	s.addLetters([]byte{firstByteOf(s.hex)}, to)
	return true
}

// firstByteOf returns a byte that stands for r, the value of a \u escape. Outside of ASCII it shows only the length of r in UTF-8.
func firstByteOf(r rune) byte {
	switch {
	case r < 0x80:
		return byte(r)
	case r < 0x800:
		return 0xdf
	case isLowSurrogate(r):
		return 0x80 // does not count as the beginning of a character
	}
	return 0xff
}

// readScalar reads b, the next byte of a number or literal. It returns false if b comes after the end, and has to be read again.
func (s *scanner) readScalar(b byte, to *answer) bool {
	switch b {
	case ',', ']', '}', ' ', '\t', '\r', '\n':
		s.endScalar(to)
		return false
	}
	if s.state != inNumber {
		s.hasFraction = s.hasFraction || b >= '1' && b <= '9'
		return true
	}
	switch {
	case b >= '0' && b <= '9':
		s.number = min(s.number*10+int64(b-'0'), math.MaxInt64/16)
	case b == '.':
		s.state = inFraction
	default: // an exponent, which no count of tokens has
		s.state = inLiteral
	}
	return true
}

// endScalar ends a number or literal.
func (s *scanner) endScalar(to *answer) {
	if s.state != inLiteral {
		switch {
		case s.negative:
			s.number = 0
		case s.hasFraction && s.leafKey() == secondsKey:
			s.number++
		}
		to.onNumber(s, s.number)
	}
	s.hasFraction = false
	s.endValue()
}
