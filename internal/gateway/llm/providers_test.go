package llm

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/zstd"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// frame encodes an AWS event stream frame.
func frame(kind, payload string) string {
	header := "\x0b:event-type\x07" + string(binary.BigEndian.AppendUint16(nil, uint16(len(kind)))) + kind
	b := binary.BigEndian.AppendUint32(nil, uint32(preludeLen+len(header)+len(payload)+checksumLen))
	b = binary.BigEndian.AppendUint32(b, uint32(len(header)))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	b = append(append(b, header...), payload...)
	return string(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// chunk wraps a model event for Bedrock.
func chunk(event string) string {
	return frame("chunk", `{"bytes":"`+base64.StdEncoding.EncodeToString([]byte(event))+`","p":"abcdef"}`)
}

type providerStream struct {
	name, kind string
	events     []string
	want       Usage
}

func (f providerStream) text() string { return strings.Join(f.events, "") }

// providerStreams each report at least their text's estimate.
func providerStreams() []providerStream {
	const sse = "text/event-stream"
	return []providerStream{
		{
			"DeepSeek", sse, []string{
				chatZeros, chatZeros, strings.Replace(chatUsage, "data: {", `data: {"x":1,`, 1), chatEnd,
			}, Usage{Input: 19, Cached: 16, Output: 10},
		},
		{
			"Groq", sse, []string{
				chatBegin, `data: {"choices":[{"delta":{}}],"x_groq":{"usage":{"prompt_tokens":19,"completion_tokens":10}}}` + "\n\n",
				chatEnd,
			}, Usage{Input: 19, Output: 10},
		},
		{
			"Responses", sse, []string{
				`data: {"type":"response.created","response":{"usage":{"input_tokens":0,"output_tokens":0,"total_tokens":0}}}` + "\n\n",
				responsesBegin, responsesEnd,
			}, Usage{Input: 36, Cached: 4, Output: 87},
		},
		{"Anthropic", sse, []string{messagesBegin, messagesEnd}, Usage{Input: 68, Cached: 40, Output: 15}},
		{"transcription", sse, []string{
			`data: {"type":"transcript.text.delta","delta":"Hello, "}` + "\n\n",
			`data: {"type":"transcript.text.delta","delta":"world"}` + "\n\n",
			`data: {"type":"transcript.text.done","text":"Hello, world","usage":{"type":"tokens","input_tokens":14,"output_tokens":45,"total_tokens":59}}` + "\n\n",
		}, Usage{Input: 14, Output: 45}},
		{"Gemini", sse, []string{
			`data: {"candidates":[{"content":{"parts":[{"text":"Hello, "}]}}],"usageMetadata":{"promptTokenCount":32,"totalTokenCount":132,"thoughtsTokenCount":100}}` +
				"\r\n\r\n",
			`data: {"candidates":[{"content":{"parts":[{"text":"world"}]}}],"usageMetadata":{"promptTokenCount":32,"candidatesTokenCount":5,"totalTokenCount":137,"thoughtsTokenCount":100}}` +
				"\r\n\r\n",
		}, Usage{Input: 32, Output: 105}},
		{"Gemini in a list", "application/json", []string{
			`[{"candidates":[{"content":{"parts":[{"text":"Hello, "}]}}],"usageMetadata":{"promptTokenCount":32,"totalTokenCount":32}}` +
				"\n,\r\n",
			`{"candidates":[{"content":{"parts":[{"text":"world"}]}}],"usageMetadata":{"promptTokenCount":32,"candidatesTokenCount":5,"totalTokenCount":37}}` + "\n]",
		}, Usage{Input: 32, Output: 5}},
		{"Ollama", "application/x-ndjson", []string{
			`{"message":{"role":"assistant","content":"","thinking":"Say hello"},"done":false}` + "\n",
			`{"message":{"role":"assistant","content":"Hello, "},"done":false}` + "\n",
			`{"message":{"content":"","tool_calls":[{"function":{"name":"say","arguments":{"what":"world"}}}]},"done":false}` + "\n",
			`{"message":{"role":"assistant","content":""},"done":true,"prompt_eval_count":26,"eval_count":298}` + "\n",
		}, Usage{Input: 26, Output: 298}},
		{"Ollama's generate, named JSON", "application/json", []string{
			`{"response":"Hello, ","done":false}` + "\n", `{"response":"world","done":false}` + "\n",
			`{"response":"","done":true,"prompt_eval_count":26,"eval_count":298}` + "\n",
		}, Usage{Input: 26, Output: 298}},
		{"Cohere", sse, []string{
			"event: content-delta\n" +
				`data: {"type":"content-delta","index":0,"delta":{"message":{"content":{"text":"Hello, world"}}}}` + "\n\n",
			"event: message-end\n" +
				`data: {"type":"message-end","delta":{"finish_reason":"COMPLETE","usage":{"billed_units":{"input_tokens":8,"output_tokens":11},"tokens":{"input_tokens":74,"output_tokens":11}}}}` + "\n\n",
		}, Usage{Input: 8, Output: 11}},
		{"Cohere's first", "application/stream+json", []string{
			`{"event_type":"text-generation","text":"Hello, world"}` + "\n",
			`{"event_type":"stream-end","response":{"text":"Hello, world","meta":{"billed_units":{"input_tokens":8,"output_tokens":11}}}}` + "\n",
		}, Usage{Input: 8, Output: 11}},
		{
			"llama.cpp", sse, []string{
				`data: {"content":"Hello, world","stop":false}` + "\n\n",
				`data: {"content":"","stop":true,"tokens_predicted":9,"tokens_evaluated":100}` + "\n\n",
			}, Usage{Input: 100, Output: 9},
		},
		{"TGI", sse, []string{
			`data:{"token":{"id":1,"text":"Hello, ","special":false},"generated_text":null,"details":null}` + "\n\n",
			`data:{"token":{"id":2,"text":"world","special":false},"generated_text":"Hello, world","details":{"finish_reason":"length","generated_tokens":20,"input_length":8}}` + "\n\n",
		}, Usage{Input: 8, Output: 20}},
		{"Bedrock's converse", "application/vnd.amazon.eventstream", []string{
			frame("messageStart", `{"role":"assistant"}`),
			frame("contentBlockDelta", `{"contentBlockIndex":0,"delta":{"text":"Hello, world"},"p":"abc"}`),
			frame("metadata", `{"metrics":{"latencyMs":100},"usage":{"inputTokens":6,"outputTokens":9,"totalTokens":79,"cacheReadInputTokens":64}}`),
		}, Usage{Input: 70, Cached: 64, Output: 9}},
		{"Bedrock's invoke", "application/vnd.amazon.eventstream", []string{
			chunk(`{"type":"message_start","message":{"usage":{"input_tokens":25,"output_tokens":1}}}`),
			chunk(`{"type":"content_block_delta","delta":{"type":"text_delta","text":"Hello, world"}}`),
			chunk(`{"type":"message_stop","amazon-bedrock-invocationMetrics":{"inputTokenCount":25,"outputTokenCount":15,"invocationLatency":900,"firstByteLatency":100}}`),
		}, Usage{Input: 25, Output: 15}},
	}
}

// charge meters n bytes, followed by EOF (how 0), an error (1) or a disconnect (2).
func (f providerStream) charge(t testing.TB, n, how int, sizes []byte) Usage {
	t.Helper()
	call := Call{Stream: true, Prompt: 5, MaxOutput: 4096, CharsPerToken: 4}
	body := &chunkedBody{text: []byte(f.text()[:n]), sizes: sizes}
	if how == 1 {
		body.end = errors.New("broken")
	}
	var usages []Usage
	m := meterOf(call, http.Header{"Content-Type": {f.kind}}, body, func(u Usage) { usages = append(usages, u) })
	if how == 2 {
		if _, err := io.ReadFull(m, make([]byte, n)); err != nil {
			t.Fatalf("%s, %d bytes: %v", f.name, n, err)
		}
	} else {
		_, _ = io.Copy(io.Discard, m)
	}
	_ = m.Close()
	if len(usages) != 1 {
		t.Fatalf("%s, %d bytes: done was called %d times, want once", f.name, n, len(usages))
	}
	usages[0].Exact = false
	return usages[0]
}

// Usage is positive and monotonic in the bytes read, and ends at the reported value.
func TestStreamsTruncatedAnywhere(t *testing.T) {
	testtier.Slow(t)
	for _, f := range providerStreams() {
		for how, end := range []string{"ends", "breaks", "is left"} {
			var last int64
			for n := 1; n <= len(f.text()); n++ {
				u := f.charge(t, n, how, nil)
				if u.Input+u.Output < max(last, 5) {
					t.Fatalf("%s: a stream that %s after %q costs %+v, and a byte earlier %d", f.name, end, f.text()[:n], u, last)
				}
				last = u.Input + u.Output
			}
			if u := f.charge(t, len(f.text()), how, nil); u != f.want {
				t.Errorf("%s: a whole stream that %s costs %+v, want %+v", f.name, end, u, f.want)
			}
		}
	}
}

func TestUsageIsIndependentOfChunking(t *testing.T) {
	all := providerStreams()
	rapid.Check(t, func(r *rapid.T) {
		f := rapid.SampledFrom(all).Draw(r, "stream")
		n := rapid.IntRange(1, len(f.text())).Draw(r, "bytes")
		sizes := rapid.SliceOf(rapid.Byte()).Draw(r, "sizes")
		if got, want := f.charge(t, n, 0, sizes), f.charge(t, n, 0, nil); got != want {
			r.Fatalf("%s, %d bytes: %+v in pieces and %+v whole", f.name, n, got, want)
		}
	})
}

func compressors() map[string]func(io.Writer) interface {
	io.WriteCloser
	Flush() error
} {
	type compressor = interface {
		io.WriteCloser
		Flush() error
	}
	return map[string]func(io.Writer) compressor{
		"gzip":         func(w io.Writer) compressor { return gzip.NewWriter(w) },
		"deflate":      func(w io.Writer) compressor { return zlib.NewWriter(w) },
		"DEFLATE, raw": func(w io.Writer) compressor { p, _ := flate.NewWriter(w, 6); return p },
		"br":           func(w io.Writer) compressor { return brotli.NewWriter(w) },
		"zstd":         func(w io.Writer) compressor { p, _ := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1)); return p },
	}
}

// A compressed response has the same usage as a plain one, and is forwarded unchanged.
func TestMeterDecompresses(t *testing.T) {
	testtier.Slow(t)
	for name, newWriter := range compressors() {
		encoding, _, _ := strings.Cut(strings.ToLower(name), ",")
		for _, f := range providerStreams() {
			var compressed bytes.Buffer
			w := newWriter(&compressed)
			begin := 0 // start of the last event
			for _, e := range f.events {
				begin = compressed.Len()
				if _, err := io.WriteString(w, e); err != nil {
					t.Fatal(err)
				}
				if err := w.Flush(); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			before := f.charge(t, len(f.text())-len(f.events[len(f.events)-1]), 0, nil)
			h := http.Header{"Content-Type": {f.kind}, "Content-Encoding": {encoding}}
			call := Call{Endpoint: ChatCompletions, Stream: true, Prompt: 5, MaxOutput: 4096, CharsPerToken: 4}
			for n, want := range map[int]Usage{compressed.Len(): f.want, begin: before} {
				out, u, err := metered(t, call, h, &chunkedBody{text: bytes.Clone(compressed.Bytes()[:n]), sizes: []byte{30}})
				u.Exact = false
				if err != nil || u != want || !bytes.Equal(out, compressed.Bytes()[:n]) {
					t.Errorf("%s of %s, %d bytes of %d: error %v, %d bytes passed, usage %+v, want %+v",
						name, f.name, n, compressed.Len(), err, len(out), u, want)
				}
			}
		}
	}
}

func TestMeterStopsDecompressionBomb(t *testing.T) {
	testtier.Slow(t)
	var compressed bytes.Buffer
	w, err := zstd.NewWriter(&compressed, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	blank := make([]byte, 1<<20)
	for range maxDecompressed/len(blank) + 1 {
		if _, err := w.Write(blank); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	h := http.Header{"Content-Type": {"application/json"}, "Content-Encoding": {"zstd"}}
	_, u, _ := metered(t, Call{Prompt: 7, MaxOutput: 1 << 40, CharsPerToken: 4}, h, &chunkedBody{text: compressed.Bytes()})
	if want := (Usage{Input: 7, Output: 1 << 40}); u != want {
		t.Errorf("usage %+v, want %+v", u, want)
	}
}

func TestLongFrameIsSkipped(t *testing.T) {
	f := providerStream{name: "long frame", kind: "application/vnd.amazon.eventstream", events: []string{
		frame("contentBlockDelta", fmt.Sprintf(`{"delta":{"text":%q}}`, strings.Repeat("a", maxParsedFrame))),
		frame("metadata", `{"usage":{"inputTokens":6,"outputTokens":9}}`),
	}}
	if u, want := f.charge(t, len(f.text()), 0, []byte{200}), (Usage{Input: 6, Output: 9}); u != want {
		t.Errorf("usage %+v, want %+v", u, want)
	}
}
