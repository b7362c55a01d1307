package textfile

import (
	"encoding/binary"
	"testing"
	"unicode/utf16"
)

const bom = "\uFEFF"

func TestUTF8(t *testing.T) {
	const text = "keys: [\"ö\", 𝄞]\r\n"
	wide := func(text string, order binary.AppendByteOrder) (b []byte) {
		for _, unit := range utf16.Encode([]rune(text)) {
			b = order.AppendUint16(b, unit)
		}
		return b
	}
	for name, b := range map[string][]byte{
		"UTF-8":                []byte(text),
		"UTF-8 with a mark":    []byte(bom + text),
		"UTF-16 with a mark":   wide(bom+text, binary.LittleEndian),
		"UTF-16BE with a mark": wide(bom+text, binary.BigEndian),
	} {
		if got := string(UTF8(b)); got != text {
			t.Errorf("%s: %q, want %q", name, got, text)
		}
	}
	for _, b := range []string{"", "a", "f\xfcr", "a\x00b\x00"} {
		if got, marked := string(UTF8([]byte(b))), string(UTF8([]byte(bom+b))); got != b || marked != b {
			t.Errorf("%q became %q, and %q after a mark", b, got, marked)
		}
	}
	if got := string(UTF8([]byte{0xff, 0xfe, 'a', 0, 'b'})); got != "a\uFFFD" {
		t.Errorf("text that is cut off became %q", got)
	}
}
