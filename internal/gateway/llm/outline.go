package llm

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math/bits"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// An outline is what one pass over a JSON text has learned. Most of a large prompt is in long strings,
// so later steps skip those, or use the text without them.
type outline struct {
	short []byte // the text with each long string cut to its first few bytes
	long  longStrings
}

// longStrings has the long strings of a text, by the address of their first byte.
type longStrings map[*byte]stringSize

// A stringSize describes the text between a string's quotes.
type stringSize struct {
	length int   // in bytes, still escaped
	chars  int64 // as charsOf counts them
}

const (
	minLongString = 128 // bytes
	keptPrefix    = 16  // bytes; enough for the patterns of outline.contains
)

// readOutline reports whether text is valid JSON, exactly as json.Valid does.
func readOutline(text []byte) (o outline, isValid bool) {
	copied := 0
	for at := 0; ; {
		open := bytes.IndexByte(text[at:], '"')
		if open < 0 {
			break
		}
		at += open + 1
		size, ok := measureString(text[at:])
		if !ok {
			return outline{}, false
		}
		if size.length >= minLongString {
			if o.long == nil {
				o = outline{make([]byte, 0, len(text)/8), longStrings{}}
			}
			o.long[&text[at]] = size
			prefix, _, _ := bytes.Cut(text[at:at+keptPrefix], []byte(`\`))
			o.short = append(append(o.short, text[copied:at+len(prefix)]...), ' ') // the prefix must not look like a whole string
			copied = at + size.length
		}
		at += size.length + 1
	}
	if o.long == nil {
		o.short = text
	} else {
		o.short = append(o.short, text[copied:]...)
	}
	return o, json.Valid(o.short)
}

// contains reports whether a key or a string begins as pattern does, which starts with the opening quote.
func (o outline) contains(pattern string) bool {
	for at := 0; ; at++ {
		i := bytes.Index(o.short[at:], []byte(pattern))
		if i < 0 {
			return false
		}
		at += i
		if at == 0 || o.short[at-1] != '\\' {
			return true
		}
	}
}

// charsOf is the function charsOf, without another pass if raw is a long string.
func (l longStrings) charsOf(raw []byte) int64 {
	if len(raw) >= minLongString {
		if size := l[&raw[0]]; size.length == len(raw) {
			return size.chars
		}
	}
	return charsOf(raw)
}

// measureString validates the string whose opening quote precedes text.
func measureString(text []byte) (_ stringSize, isValid bool) {
	uncounted := 0 // bytes that are not the first of a character
	for i := skipPlain(text, 0); i < len(text); i = skipPlain(text, i) {
		switch b := text[i]; {
		case b == '\\' && i+1 < len(text) && isShortEscape(text[i+1]):
			i, uncounted = i+2, uncounted+1
		case b == '"':
			return stringSize{i, int64(i - uncounted)}, true
		case b >= utf8.RuneSelf:
			_, n := utf8.DecodeRune(text[i:])
			i, uncounted = i+n, uncounted+n-1
		case b == '\\' && i+5 < len(text) && text[i+1] == 'u' && jsonscan.IsHex(text[i+2:i+6]):
			if jsonscan.IsLowSurrogate(jsonscan.Hex4(text[i+2 : i+6])) {
				uncounted++
			}
			i, uncounted = i+6, uncounted+5
		case b == '\\', b < ' ':
			return stringSize{}, false
		default: // skipPlain leaves the last bytes
			i++
		}
	}
	return stringSize{}, false
}

func isShortEscape(b byte) bool {
	const letters = 1<<('"'-' ') | 1<<('/'-' ') | 1<<('\\'-' ')
	const controls = 1<<('b'-'a') | 1<<('f'-'a') | 1<<('n'-'a') | 1<<('r'-'a') | 1<<('t'-'a')
	return (uint64(letters)>>(b-' ')|uint64(controls)>>(b-'a'))&1 != 0 // a test of bits, because branches would be mispredicted
}

// skipPlain returns the index of the first quote, backslash, control character or non-ASCII byte from i
// on, or of one of the last seven bytes. It tests eight bytes at a time: subtracting sets a byte's high
// bit if the byte was smaller, and a borrow can affect only bytes after the first match.
func skipPlain(text []byte, i int) int {
	const ones = 0x0101010101010101
	for ; i+8 <= len(text); i += 8 {
		w := binary.LittleEndian.Uint64(text[i:])
		if m := (w | (w - ' '*ones) | (w ^ '"'*ones - ones) | (w ^ '\\'*ones - ones)) & (0x80 * ones); m != 0 {
			return i + bits.TrailingZeros64(m)/8
		}
	}
	return i
}
