package feedback

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

const limitError = `"error":{"code":"rate_limit_exceeded","message":"Try again in 2s."}`

func events(data ...string) string { return "data: " + strings.Join(data, "\n\ndata: ") + "\n\n" }

func streamOf(body io.ReadCloser) *http.Response {
	return &http.Response{StatusCode: http.StatusOK, Header: headers("content-type: text/event-stream; charset=utf-8"), Body: body}
}

// holdOutcome also checks that the body is replayed.
func holdOutcome(t *testing.T, text string, wrap func(io.Reader) io.Reader) (outcome string) {
	t.Helper()
	res := streamOf(io.NopCloser(wrap(strings.NewReader(text))))
	switch f, found := HoldStream(res, time.Minute, nil, func(schedule.Feedback) { outcome += "late" }); {
	case f.Failed:
		outcome = "overload"
	case f.Rejected:
		outcome = f.RetryAfter.String()
	case found:
		outcome = "permanent"
	}
	if got, err := io.ReadAll(res.Body); err != nil || string(got) != text {
		t.Errorf("replayed %d of %d bytes: %v", len(got), len(text), err)
	}
	return outcome
}

func TestHoldStream(t *testing.T) {
	echo := `"response":{"instructions":"Request too large` + strings.Repeat(" ", 20_000) + `",`
	created, limit := `{"type":"response.created",`+echo+`"error":null}}`, "{"+limitError+"}"
	for i, c := range [][2]string{
		{events(created, `{"type":"response.failed",`+echo+limitError+"}}"), "2s"},
		{events(`{"choices":[]}`, `{"choices":[{"delta":{"role":"assistant","content":""}}]}`, limit, limit), "2s"},
		{events(`{"type":"error","code":"rate_limit_exceeded","message":"Request too large"}`), "permanent"},
		{": hi\r\n\r\nevent: message_start\r\ndata: {}\r\n\r\n" + events(`{"error":{"type":"overloaded_error"}}`), "overload"},
		{"{\n \"error\": {\n \"code\": 429}}", "0s"},
		{events(`{"choices":[{"delta":{"tool_calls":[{}]}}]}`, limit, limit), "late"},
		{events(`{"candidates":[{"args":` + limit + `}]}`), ""},
		{events(`{"type":"response.failed","response":{"metadata":` + limit + `}}`), ""},
		{events(`{"error":{"type":"invalid_request_error","message":"rate_limit_exceeded"}}`), ""},
	} {
		for _, wrap := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.DataErrReader} {
			if got := holdOutcome(t, c[0], wrap); got != c[1] {
				t.Errorf("stream %d: got %q, expected %q", i, got, c[1])
			}
		}
	}
	if got := holdOutcome(t, strings.Repeat(events(created), 60)+events(limit), iotest.HalfReader); got != "late" {
		t.Errorf("beyond the byte bound: got %q", got)
	}
}

// Output counts even if an error follows it in the same read.
func TestOutputBeforeLateError(t *testing.T) {
	res := streamOf(io.NopCloser(strings.NewReader(events(`{"choices":[{"delta":{"content":"a"}}]}`, "{"+limitError+"}"))))
	if _, found := HoldStream(res, time.Minute, nil, func(schedule.Feedback) {}); found || !HasOutput(res) {
		t.Errorf("rejected: %t, has output: %t, want only output", found, HasOutput(res))
	}
}

// After the wait, held bytes are available immediately, and the pending read is neither lost nor leaked.
func TestHoldStreamTimesOut(t *testing.T) {
	for _, rest := range []string{"", limitError + "}\n\n"} {
		synctest.Test(t, func(t *testing.T) {
			r, w := io.Pipe()
			go func() { _, _ = io.WriteString(w, "data: {") }()
			res, isLate := streamOf(r), false
			HoldStream(res, time.Second, nil, func(f schedule.Feedback) { isLate = f.Rejected })
			if n, _ := res.Body.Read(make([]byte, 99)); n != len("data: {") {
				t.Errorf("read %d bytes", n)
			}
			if rest != "" {
				_, _ = io.WriteString(w, rest)
			}
			time.AfterFunc(time.Second, func() { _ = res.Body.Close() })
			if got, _ := io.ReadAll(res.Body); string(got) != rest || isLate != (rest != "") {
				t.Errorf("got %q, late rejection: %t", got, isLate)
			}
		})
	}
}

// The outcome does not depend on how a stream is split.
func FuzzHoldStream(f *testing.F) {
	f.Add(events("{}", "{"+limitError+"}"))
	f.Fuzz(func(t *testing.T, text string) {
		if a, b := holdOutcome(t, text, iotest.OneByteReader), holdOutcome(t, text, iotest.HalfReader); a != b {
			t.Errorf("got %q and %q", a, b)
		}
	})
}
