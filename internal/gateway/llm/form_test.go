package llm

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
)

// In a Call, Stated means that MaxOutput is not just the default, and Background that the estimate
// is charged if usage is missing.

func readRequest(t *testing.T, target string, h http.Header, body string, o Options) (Call, string, error) {
	t.Helper()
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}
	text, err := decompress(h, []byte(body), o.withDefaults().MaxBody)
	if err != nil {
		return Call{}, "", err
	}
	q, err := Inspect(OpenAI, u, h, text, o)
	if err != nil {
		return Call{}, "", err
	}
	return q.Call, string(q.Edit.Apply(text)), nil
}

// decompress undoes h's Content-Encoding, applying limit after each step.
func decompress(h http.Header, body []byte, limit int64) ([]byte, error) {
	names, err := Encodings(h)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		text, err := NewDecoder(name, bytes.NewReader(body), LargeDecoder)
		if err == nil {
			body, err = ReadBody(text, limit)
		}
		if errors.Is(err, ErrTooLarge) {
			return nil, TooLarge(limit)
		}
		if err != nil {
			return nil, err
		}
	}
	return body, nil
}

// Forms are parsed like JSON and forwarded unchanged.
func TestForms(t *testing.T) {
	var b bytes.Buffer
	w := multipart.NewWriter(&b)
	file, err := w.CreateFormFile("image[]", "a.png")
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{
		func() error { _, err := io.WriteString(file, "\x00PNG"); return err }(), w.WriteField("model", "gpt-image-1"),
		w.WriteField("prompt", `make "it" blue`), w.WriteField("n", "2"), w.WriteField("stream", "true"), w.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	h := http.Header{"Content-Type": {w.FormDataContentType()}}
	call, send, err := readRequest(t, "/v1/images/edits", h, b.String(), Options{})
	want := Call{
		Endpoint: Generation, Model: "gpt-image-1", Stream: true, Background: true, Prompt: 1004, MaxOutput: 2000,
		Stated: true, CharsPerToken: 4,
	}
	if diff := cmp.Diff(want, call); diff != "" || err != nil || send != b.String() {
		t.Errorf("a form: error %v, the same body: %t, differs (-want +got):\n%s", err, send == b.String(), diff)
	}
	if call, _, err = readRequest(t, "/v9/dreams", h, b.String(), Options{}); call.Model != "gpt-image-1" || err != nil {
		t.Errorf("a form at an unknown path has the model %q, error %v", call.Model, err)
	}
	h = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	for _, body := range []string{"model=m&x=%7B", `{"model":"m"}`, ` {"model":"m"}`} {
		if call, send, err = readRequest(t, "/v9/dreams", h, body, Options{}); call.Model != "m" || send != body || err != nil {
			t.Errorf("%s has the model %q, body %s, error %v", body, call.Model, send, err)
		}
	}
	h = http.Header{"Content-Type": {"multipart/form-data; boundary=x"}}
	var invalid *RequestError
	if _, _, err = readRequest(t, "/v1/images/edits", h, "--x\r\nbroken", Options{}); !errors.As(err, &invalid) {
		t.Errorf("a broken form: error %v, want a *RequestError", err)
	}
}

// The requests of a batch are charged when their file is uploaded. They must be for one model.
func TestBatchFiles(t *testing.T) {
	upload := func(purpose, lines string) (Call, error) {
		t.Helper()
		var b bytes.Buffer
		w := multipart.NewWriter(&b)
		file, err := w.CreateFormFile("file", "batch.jsonl")
		if err != nil {
			t.Fatal(err)
		}
		for _, err := range []error{
			func() error { _, err := io.WriteString(file, lines); return err }(), w.WriteField("purpose", purpose), w.Close(),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		call, send, err := readRequest(t, "/v1/files", http.Header{"Content-Type": {w.FormDataContentType()}}, b.String(), Options{})
		if err == nil && send != b.String() {
			t.Errorf("the upload is changed on the way")
		}
		return call, err
	}
	const lines = `{"custom_id":"a","method":"POST","url":"/v1/embeddings","body":{"model":"m","input":"12345678"}}

{"custom_id":"b","body":{"model":"m","max_tokens":9,"messages":[{"role":"user","content":"1234"}]}}`
	call, err := upload("batch", lines)
	want := Call{Endpoint: Generation, Model: "m", Background: true, Prompt: 7, MaxOutput: 9, Stated: true, CharsPerToken: 4}
	if diff := cmp.Diff(want, call); diff != "" || err != nil {
		t.Errorf("a batch: error %v, differs (-want +got):\n%s", err, diff)
	}
	if call, err = upload("assistants", lines); call != (Call{CharsPerToken: 4}) || err != nil {
		t.Errorf("another file: %+v, error %v", call, err)
	}
	for _, invalid := range []string{"{", `{"body":1}`, `{"body":{"model":"m"}}` + "\n" + `{"body":{"model":"dear"}}`} {
		if _, err = upload("batch", invalid); err == nil || !strings.Contains(err.Error(), "line ") {
			t.Errorf("a batch of %s: error %v, want an error with the line", invalid, err)
		}
	}
}

// The path overrides the body, which overrides the query.
func TestModelInURL(t *testing.T) {
	for _, c := range []struct{ target, body, want string }{
		{"/openai/deployments/a/chat/completions?model=c", `{"model":"b"}`, "a"},
		{"/v1/chat/completions?model=c", `{"model":"b"}`, "b"},
		{"/v9/dreams?model=c", ``, "c"},
	} {
		if call, _, err := readRequest(t, c.target, http.Header{}, c.body, Options{}); call.Model != c.want || err != nil {
			t.Errorf("%s with %s has the model %q, error %v, want %s", c.target, c.body, call.Model, err, c.want)
		}
	}
	if got := ModelOf(&url.URL{Path: "/v1/realtime", RawQuery: "model=gpt-realtime"}); got != "gpt-realtime" {
		t.Errorf("ModelOf = %q, want gpt-realtime", got)
	}
}

// Known encodings are decompressed up to a limit, and others are rejected.
func TestEncodings(t *testing.T) {
	const body = `{"model":"m","input":"1234"}`
	encoders := map[string]func(io.Writer) io.WriteCloser{
		"gzip":    func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) },
		"deflate": func(w io.Writer) io.WriteCloser { return zlib.NewWriter(w) },
		"Deflate": func(w io.Writer) io.WriteCloser { f, _ := flate.NewWriter(w, 1); return f },
		"br":      func(w io.Writer) io.WriteCloser { return brotli.NewWriter(w) },
		"zstd":    func(w io.Writer) io.WriteCloser { z, _ := zstd.NewWriter(w); return z },
	}
	encoded := func(name, text string) string {
		var b bytes.Buffer
		w := encoders[name](&b)
		if _, err := io.WriteString(w, text); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return b.String()
	}
	rejected := func(name, text string, status int) {
		t.Helper()
		var invalid *RequestError
		_, _, err := readRequest(t, responsesPath, http.Header{"Content-Encoding": {name}}, text, Options{MaxBody: 1000})
		if !errors.As(err, &invalid) || invalid.Status != status {
			t.Errorf("%s: error %v, want a *RequestError of status %d", name, err, status)
		}
	}
	for name := range encoders {
		h := http.Header{"Content-Encoding": {name}}
		call, send, err := readRequest(t, responsesPath, h, encoded(name, body), Options{MaxBody: int64(len(body))})
		if call.Model != "m" || call.Prompt != 1 || send != body || err != nil {
			t.Errorf("%s: %+v, body %q, error %v", name, call, send, err)
		}
		rejected(name, encoded(name, strings.Repeat(" ", 1<<20)), http.StatusRequestEntityTooLarge)
		rejected(name, "\x00nothing", 0)
	}
	h := http.Header{"Content-Encoding": {"gzip, identity", "zstd"}}
	if _, send, err := readRequest(t, responsesPath, h, encoded("zstd", encoded("gzip", body)), Options{}); send != body || err != nil {
		t.Errorf("two encodings: body %q, error %v", send, err)
	}
	rejected("lzma", body, http.StatusUnsupportedMediaType)
	rejected("gzip, gzip, gzip, gzip", body, http.StatusUnsupportedMediaType)
}
