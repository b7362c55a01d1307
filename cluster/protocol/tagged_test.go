package protocol

import (
	"bytes"
	"errors"
	"testing"
)

// A known field is read, an unknown one is skipped unless it is required, and a truncated one is an error.
func FuzzRead(f *testing.F) {
	f.Add(uint64(1), []byte{})
	f.Add(uint64(999), []byte("\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add(uint64(1000), make([]byte, 200))
	f.Fuzz(func(t *testing.T, number uint64, value []byte) {
		_ = ReadTagged(value, nil) // arbitrary bytes cause no panic
		field := AppendTagged(nil, number, value)
		var copied []byte
		sent := AppendTagged(bytes.Clone(field), 2, []byte("next"))
		err := ReadTagged(sent, func(number uint64, value []byte) bool {
			copied = AppendTagged(copied, number, value)
			return true
		})
		if err != nil || !bytes.Equal(copied, sent) {
			t.Errorf("%x is read as %x, %v", sent, copied, err)
		}
		var want error
		if number >= 1000 {
			want = ErrRequiredField
		}
		if err := ReadTagged(sent, nil); !errors.Is(err, want) {
			t.Errorf("unknown field %d: %v, want %v", number, err, want)
		}
		for size := 1; size < len(field); size++ {
			if err := ReadTagged(field[:size], nil); !errors.Is(err, errTruncated) {
				t.Errorf("%d of %d bytes: %v", size, len(field), err)
			}
		}
	})
}
