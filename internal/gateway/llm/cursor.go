package llm

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// A cursor walks JSON that passed json.Valid, so it returns no errors.
type cursor struct {
	text []byte
	at   int         // index of the next byte
	long longStrings // may be nil
}

// peekByte skips whitespace first.
func (c *cursor) peekByte() byte {
	for {
		switch b := c.text[c.at]; b {
		case ' ', '\t', '\r', '\n':
			c.at++
		default:
			return b
		}
	}
}

// readString returns the still-escaped text between the quotes.
func (c *cursor) readString() []byte {
	c.peekByte()
	begin := c.at + 1
	end := begin
	if size, ok := c.long[&c.text[begin]]; ok {
		end += size.length
	}
	for ; c.text[end] != '"'; end++ {
		if c.text[end] == '\\' {
			end++
		}
	}
	c.at = end + 1
	return c.text[begin:end]
}

// readText consumes any value, returning a decoded string or "".
func (c *cursor) readText() string {
	if raw := c.readRaw(); raw[0] == '"' {
		return unquoteJSON(raw[1 : len(raw)-1])
	}
	return ""
}

// readRaw consumes any value.
func (c *cursor) readRaw() []byte {
	first := c.peekByte()
	begin := c.at
	switch first {
	case '"':
		c.readString()
	case '{', '[':
		c.readNested()
	default:
		c.at += len(c.text[c.at:])
		if end := bytes.IndexAny(c.text[begin:], ",]} \t\r\n"); end >= 0 {
			c.at = begin + end
		}
	}
	return c.text[begin:c.at]
}

// readNumber reads a possibly quoted number, rounded up. It returns unset if that is invalid or
// below least: many servers use -1 for no maximum.
func (c *cursor) readNumber(least int64) int64 {
	text := strings.TrimSpace(strings.Trim(string(c.readRaw()), `"`))
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		f, err := strconv.ParseFloat(text, 64)
		switch {
		case err != nil || math.IsNaN(f) || math.IsInf(f, 0) || f < 0:
			return unset
		case f >= math.MaxInt64:
			return math.MaxInt64
		}
		n = int64(math.Ceil(f))
	}
	if n < least {
		return unset
	}
	return n
}

// readNested consumes an object or array.
func (c *cursor) readNested() {
	for depth := 0; ; {
		switch c.text[c.at] {
		case '"':
			c.readString()
			continue
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
		c.at++
		if depth == 0 {
			return
		}
	}
}

// readObject calls field for each key. field must consume the value.
func (c *cursor) readObject(field func(key string)) {
	c.peekByte()
	c.at++
	for c.peekByte() != '}' {
		key := unquoteJSON(c.readString())
		c.peekByte()
		c.at++ // the colon
		field(key)
		if c.peekByte() == ',' {
			c.at++
		}
	}
	c.at++
}

// readArray calls element to consume each element.
func (c *cursor) readArray(element func()) {
	c.peekByte()
	c.at++
	for c.peekByte() != ']' {
		element()
		if c.peekByte() == ',' {
			c.at++
		}
	}
	c.at++
}

// unquoteJSON decodes a result of readString.
func unquoteJSON(raw []byte) string {
	if bytes.IndexByte(raw, '\\') < 0 {
		return string(raw)
	}
	quoted := make([]byte, 0, len(raw)+2)
	quoted = append(append(append(quoted, '"'), raw...), '"')
	var text string
	if json.Unmarshal(quoted, &text) != nil {
		return string(raw) // unreachable for valid JSON
	}
	return text
}

// charsOf counts the characters in JSON text, each escape as one.
func charsOf(raw []byte) int64 {
	n := utf8.RuneCount(raw)
	for {
		i := bytes.IndexByte(raw, '\\')
		if i < 0 {
			return int64(n)
		}
		if raw[i+1] != 'u' {
			n--
			raw = raw[i+2:]
			continue
		}
		n -= len(`\u0000`)
		if !jsonscan.IsLowSurrogate(jsonscan.Hex4(raw[i+2 : i+6])) {
			n++
		}
		raw = raw[i+6:]
	}
}
