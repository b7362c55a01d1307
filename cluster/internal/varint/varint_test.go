package varint

import (
	"encoding/binary"
	"testing"
)

func TestReader(t *testing.T) {
	const input = "\xac\x02\x03\x01\x02\x02ab\x07"
	for end := range len(input) + 1 {
		r := Reader[string]{Rest: input[:end]}
		unsigned, signed, fixed, text, bounded := r.Uint(), r.Int(), r.Fixed(2), r.Prefixed(), r.UpTo(7)
		if r.Failed != (end < len(input)) || r.Rest != "" {
			t.Errorf("%d of %d bytes leave %+v", end, len(input), r)
		}
		if !r.Failed && (unsigned != 300 || signed != -2 || fixed != 0x102 || text != "ab" || bounded != 7) {
			t.Errorf("read %d, %d, %#x, %q and %d", unsigned, signed, fixed, text, bounded)
		}
	}
	r := Reader[string]{Rest: "\x08\x01"}
	if r.UpTo(7) != 0 || r.Uint() != 0 || !r.Failed {
		t.Errorf("a number beyond its bound leaves %+v, want a failure and zeros", r)
	}
}

func FuzzIntMatchesPackageBinary(f *testing.F) {
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02"))
	f.Add([]byte("\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		want, size := binary.Varint(b)
		r := Reader[[]byte]{Rest: b}
		if got := r.Int(); got != want || r.Failed != (size <= 0) || size > 0 && len(r.Rest) != len(b)-size {
			t.Errorf("%x is read as %d, leaving %+v; package binary reads %d of %d bytes", b, got, r, want, size)
		}
	})
}
