package llm

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/google/go-cmp/cmp"
)

// A meter forwards a response while counting its tokens. Stated means that the client set
// MaxOutput.

func eventStream() http.Header {
	return http.Header{"Content-Type": {"text/event-stream; charset=utf-8"}}
}

// metered returns a meter's output and usage, and checks that done ran once.
func metered(t testing.TB, c Call, h http.Header, body io.ReadCloser) ([]byte, Usage, error) {
	t.Helper()
	var usages []Usage
	m := meterOf(c, h, body, func(u Usage) { usages = append(usages, u) })
	out, err := io.ReadAll(m)
	if err := m.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	_ = m.Close()
	if len(usages) != 1 {
		t.Fatalf("done was called %d times, want once", len(usages))
	}
	return out, usages[0], err
}

// Output and usage are independent of chunking and, for JSON events, match the reference model.
// Broken streams have valid usage.
func FuzzSSE(f *testing.F) {
	for _, s := range streams() {
		f.Add([]byte(s.text), []byte{0, 3, 200}, uint8(s.endpoint), s.include, int64(100))
		f.Add(bytes.ReplaceAll([]byte(s.text), []byte("\n"), []byte("\r\n")), []byte{7}, uint8(s.endpoint), s.include, int64(3))
		f.Add([]byte("\xef\xbb\xbf: ping\r\r"+s.text), []byte{1}, uint8(s.endpoint), s.include, int64(0))
	}
	f.Add([]byte("data: {\"choices\":\ndata: [],\"usage\":{\"prompt_tokens\":-1.5}}\r\r\n:x\rdata:{}"), []byte{}, uint8(1), false, int64(9))
	f.Add([]byte(`data:{"choices":[{"delta":{"content":"\u00e9\ud83d\ude00\n"}}],"us\u0061ge":{"input_tokens":1e3}}`+"\n\n"),
		[]byte{4}, uint8(1), false, int64(9))
	f.Fuzz(func(t *testing.T, text, sizes []byte, endpoint uint8, include bool, most int64) {
		e := Endpoint(endpoint % 6)
		c := Call{
			Endpoint: e, Stream: true, IncludeUsage: include, Prompt: 11, MaxOutput: max(most, 0), Stated: most >= 0, CharsPerToken: 4,
		}
		out, u, err := metered(t, c, eventStream(), &chunkedBody{text: bytes.Clone(text)})
		if err != nil {
			t.Fatal(err)
		}
		split, splitUsage, _ := metered(t, c, eventStream(), &chunkedBody{text: bytes.Clone(text), sizes: sizes})
		if !bytes.Equal(out, split) || u != splitUsage {
			t.Errorf("whole: %q, %+v\nin pieces of %v: %q, %+v", out, u, sizes, split, splitUsage)
		}
		if want, wantUsage, known := runReference(c, text); known && (!bytes.Equal(out, want) || u != wantUsage) {
			t.Errorf("of %q\ngot  %q, %+v\nwant %q, %+v", text, out, u, want, wantUsage)
		}
		broken := errors.New("broken")
		_, u, err = metered(t, c, eventStream(), &chunkedBody{text: bytes.Clone(text), sizes: sizes, end: broken})
		if !errors.Is(err, broken) || u.Input < 0 || u.Output < 0 || u.Cached < 0 || u.Cached > u.Input {
			t.Errorf("a stream that breaks: error %v, usage %+v", err, u)
		}
	})
}

// Responses are forwarded unchanged. Usage is independent of chunking, except as in TestDamagedBrotli.
func FuzzResponse(f *testing.F) {
	kinds := []string{
		"application/json", "application/x-ndjson", "text/event-stream", "application/vnd.amazon.eventstream", "text/plain", "",
	}
	encodings := []string{"", "gzip", "deflate", "br", "zstd"}
	for _, s := range providerStreams() {
		f.Add([]byte(s.text()), []byte{3}, uint8(slices.Index(kinds, s.kind)), uint8(0), true)
		for name, newWriter := range compressors() {
			var compressed bytes.Buffer
			w := newWriter(&compressed)
			_, _ = io.WriteString(w, s.text())
			_ = w.Close()
			f.Add(compressed.Bytes(), []byte{200}, uint8(slices.Index(kinds, s.kind)), uint8(max(slices.Index(encodings, name), 0)), false)
		}
	}
	f.Fuzz(func(t *testing.T, text, sizes []byte, kind, encoding uint8, stream bool) {
		h := http.Header{"Content-Type": {kinds[int(kind)%len(kinds)]}, "Content-Encoding": {encodings[int(encoding)%len(encodings)]}}
		c := Call{Stream: stream, Prompt: 11, MaxOutput: 100, CharsPerToken: 4}
		out, u, err := metered(t, c, h, &chunkedBody{text: bytes.Clone(text)})
		if err != nil || !bytes.Equal(out, text) || u.Input < 0 || u.Output < 0 || u.Cached < 0 || u.Cached > u.Input {
			t.Errorf("error %v, %d bytes passed of %d, usage %+v", err, len(out), len(text), u)
		}
		if _, split, _ := metered(t, c, h, &chunkedBody{text: bytes.Clone(text), sizes: sizes}); split != u &&
			(h.Get("Content-Encoding") != "br" || !isDamagedBrotli(text)) {
			t.Errorf("whole %+v, in pieces of %v %+v", u, sizes, split)
		}
	})
}

// isDamagedBrotli distinguishes corruption from truncation.
func isDamagedBrotli(compressed []byte) bool {
	_, err := io.Copy(io.Discard, io.LimitReader(brotli.NewReader(bytes.NewReader(compressed)), maxDecompressed))
	return err != nil && !errors.Is(err, io.ErrUnexpectedEOF)
}

// On corruption, Brotli drops the current chunk's text. The cost is the estimate or the earlier
// text, whichever is larger.
func TestDamagedBrotli(t *testing.T) {
	var compressed bytes.Buffer
	w := brotli.NewWriter(&compressed)
	_, _ = io.WriteString(w, `{"choices":[{"message":{"content":"`+strings.Repeat("word ", 400))
	_ = w.Flush()
	sound := compressed.Len()
	compressed.WriteString("\xff\xff\xff\xff")
	if !isDamagedBrotli(compressed.Bytes()) || isDamagedBrotli(compressed.Bytes()[:sound]) {
		t.Fatal("the last four bytes are not the damage")
	}
	h := http.Header{"Content-Type": {"application/json"}, "Content-Encoding": {"br"}}
	for _, c := range []struct {
		sizes []byte
		least int64
	}{{nil, 100}, {[]byte{1}, 500}} {
		_, u, err := metered(t, Call{Prompt: 11, MaxOutput: 100, CharsPerToken: 4},
			h, &chunkedBody{text: bytes.Clone(compressed.Bytes()), sizes: c.sizes})
		if err != nil || u.Exact || u.Input != 11 || u.Output < c.least || u.Output > 500 {
			t.Errorf("in pieces of %v: %+v, %v; want an estimate of %d to 500 tokens of output", c.sizes, u, err, c.least)
		}
	}
}

// A meter that has no event to remove forwards every byte.
func TestMeterPassesAll(t *testing.T) {
	for _, s := range streams() {
		c := Call{Endpoint: s.endpoint, Stream: true, IncludeUsage: true, CharsPerToken: 4}
		out, _, err := metered(t, c, eventStream(), &chunkedBody{text: []byte(s.text), sizes: []byte{0}})
		if diff := cmp.Diff(s.text, string(out)); diff != "" || err != nil {
			t.Errorf("%s: error %v, differs (-want +got):\n%s", s.name, err, diff)
		}
	}
}
