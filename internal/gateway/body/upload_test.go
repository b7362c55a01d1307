package body

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/policy"
)

// A deadlineCounter counts the changes of its read deadline.
type deadlineCounter struct {
	http.ResponseWriter
	changes atomic.Int64
}

func (w *deadlineCounter) SetReadDeadline(time.Time) error {
	w.changes.Add(1)
	return nil
}

func (w *deadlineCounter) EnableFullDuplex() error { return nil }

// A transport may use a body after the handler has returned. By then, an HTTP/1 connection's deadline
// belongs to the next request.
func TestDrainedUploadChangesNoDeadline(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("abc"))
		r.ProtoMajor = rapid.IntRange(1, 2).Draw(t, "protocol")
		w := &deadlineCounter{ResponseWriter: httptest.NewRecorder()}
		u := NewUpload(w, r, &policy.Route{MaxBody: rapid.Int64Range(1, 4).Draw(t, "max_body"), ReadTimeout: time.Minute})
		calls := map[string]func(){
			"read":   func() { _, _ = u.Read(make([]byte, 1)) },
			"close":  func() { _ = u.Close() },
			"duplex": u.AllowDuplex,
		}
		for _, name := range rapid.SliceOf(rapid.SampledFrom([]string{"read", "close", "duplex"})).Draw(t, "before") {
			calls[name]()
		}
		u.Drain(true)
		before := w.changes.Load()
		for _, name := range rapid.SliceOf(rapid.SampledFrom([]string{"read", "close"})).Draw(t, "after") {
			calls[name]()
			if w.changes.Load() != before {
				t.Fatalf("a late %s has changed the deadline", name)
			}
		}
	})
}

// net/http panics if an HTTP/2 stream's deadline is set after its handler has returned.
func TestLateReadOfHTTP2UploadDoesNotPanic(t *testing.T) {
	uploads := make(chan *Upload, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u := NewUpload(w, r, &policy.Route{MaxBody: 10, ReadTimeout: time.Minute})
		u.Drain(false)
		uploads <- u
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	source, sink := io.Pipe()
	defer sink.Close()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, source)
	if err != nil {
		t.Fatal(err)
	}
	res, err := server.Client().Do(r)
	if err != nil || res.ProtoMajor != 2 {
		t.Fatalf("got %v, %v, want an HTTP/2 response", res, err)
	}
	defer res.Body.Close()
	server.Close()
	if _, err := (<-uploads).Read(make([]byte, 1)); err == nil {
		t.Error("a read after the end of the stream succeeds")
	}
}
