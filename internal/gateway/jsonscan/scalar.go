package jsonscan

import (
	"math"
	"slices"
)

func (s *Scanner[K]) readEscape(b byte, to Handler[K]) bool {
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
	s.appendString(append(s.escaped[:0], letter), to)
	return true
}

func (s *Scanner[K]) readHexDigit(b byte, to Handler[K]) bool {
	d := hexDigit(b)
	if d > 15 {
		s.state = notJSON
		return false
	}
	s.hex = s.hex<<4 | rune(d)
	s.digits++
	if s.digits < 4 {
		return true
	}
	s.state = inString
	s.appendString(append(s.escaped[:0], FirstByteOf(s.hex)), to)
	return true
}

// FirstByteOf maps a \u escape to one byte. Beyond ASCII it encodes only r's UTF-8 length.
func FirstByteOf(r rune) byte {
	switch {
	case r < 0x80:
		return byte(r)
	case r < 0x800:
		return 0xdf
	case IsLowSurrogate(r):
		return 0x80 // a continuation byte
	}
	return 0xff
}

// readScalar continues a number or literal. It returns false if b must be read again.
func (s *Scanner[K]) readScalar(b byte, to Handler[K]) bool {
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
	default: // token counts have no exponent
		s.state = inLiteral
	}
	return true
}

func (s *Scanner[K]) endScalar(to Handler[K]) {
	if s.state != inLiteral {
		if s.negative {
			s.number, s.hasFraction = 0, false
		}
		to.OnNumber(s, s.number, s.hasFraction)
	}
	s.hasFraction = false
	s.endValue()
}

// IsLowSurrogate reports whether r is the second half of a surrogate pair.
func IsLowSurrogate(r rune) bool { return r >= 0xDC00 && r < 0xE000 }

// Hex4 returns the value of four hexadecimal digits.
func Hex4(digits []byte) (n rune) {
	for _, d := range digits {
		n = n<<4 | rune(hexDigit(d))
	}
	return n
}

// IsHex reports whether text has only hexadecimal digits.
func IsHex(text []byte) bool {
	return !slices.ContainsFunc(text, func(d byte) bool { return hexDigit(d) > 15 })
}

// hexDigit returns 255 for an invalid digit.
func hexDigit(d byte) byte {
	switch {
	case d >= '0' && d <= '9':
		return d - '0'
	case d >= 'a' && d <= 'f':
		return d - 'a' + 10
	case d >= 'A' && d <= 'F':
		return d - 'A' + 10
	}
	return 255
}
