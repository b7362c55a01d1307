package stream

import (
	"bytes"
	"crypto/rand"
	"testing"
)

func TestMessageIsCopiedIntoSmallBuffers(t *testing.T) {
	for _, size := range []int{0, 1, maxBuffer, maxBuffer + 1, 256 << 10} {
		want := make([]byte, size)
		rand.Read(want)
		sent := bytes.Clone(want)
		buffers, err := Codec{}.Marshal(&sent)
		if err != nil {
			t.Fatal(err)
		}
		clear(sent)
		for _, b := range buffers {
			if got := cap(b.ReadOnlyData()); got > maxBuffer {
				t.Errorf("a message of %d bytes has a buffer of %d, want at most %d", size, got, maxBuffer)
			}
		}
		var got []byte
		if err := (Codec{}).Unmarshal(buffers, &got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("a message of %d bytes arrives changed, with %d bytes and error %v", size, len(got), err)
		}
		buffers.Free()
	}
}
