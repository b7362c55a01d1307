package mcproute

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/policy"
)

func read(body string, headers ...string) (Body, error) {
	r := &http.Request{Method: http.MethodPost, Header: http.Header{}}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return ReadBody(r, []byte(body))
}

// The name of a tool may contain any characters.
func TestToolNames(t *testing.T) {
	for _, name := range []string{"search", "a/b c", "Ünïcode 検索", "\x00\n\"\\", "]}", strings.Repeat("long", 1000), `{"name":"x"}`} {
		text, err := json.Marshal(name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := read(` {"params":{"arguments":{"name":"no"},"name":` + string(text) + `},"id":"a","method":"tools/call"}`)
		want := Body{Messages: []policy.Message{{Method: "tools/call", Tool: name}}, IDs: []json.RawMessage{[]byte(`"a"`)}}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%q: %v (-want +got):\n%s", name, err, diff)
		}
	}
}

func TestAmbiguousBodiesAreRejected(t *testing.T) {
	for _, c := range []struct {
		body    string
		headers []string
		want    string // part of the reason
	}{
		{body: `{"id":1,"method":"tools/call","params":{"name":"cheap","name":"dear"}}`, want: "twice"},
		{body: `{"id":1,"method":"tools/call","params":{"name":"cheap","Name":"dear"}}`, want: "twice"},
		{body: `{"id":1,"method":"ping","method":"tools/call"}`, want: "twice"},
		{body: `{"id":1,"Method":"tools/call"}`, want: "differs in case"},
		{body: `{"id":null,"method":"tools/call","params":{"name":"a"}}`, want: "id must be"},
		{body: `{"id":1,"method":["tools/call"]}`, want: "method must be"},
		{body: `{"id":1,"method":"tools/call","params":["a"]}`, want: "tool name"},
		{body: `[[{"id":1,"method":"ping"}]]`, want: "not a JSON object"},
		{body: `"ping"`, want: "not a JSON object"},
		{body: `{"id":1,"method":"ping"} {}`, want: "not valid JSON"},
		{body: "[" + strings.Repeat(`{"method":"notifications/x"},`, 100) + `{"method":"notifications/x"}]`, want: "more than 100"},
		{body: `{}`, headers: []string{"Content-Encoding", "gzip"}, want: "Content-Encoding"},
		{body: `{}`, headers: []string{"Content-Type", "application/json; charset=utf-7"}, want: "charset"},
	} {
		if _, err := read(c.body, c.headers...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.60s: %v, want an error with %q", c.body, err, c.want)
		}
	}
}

// For any body, Read returns messages or an error, and the rejection is valid JSON.
func FuzzRead(f *testing.F) {
	for _, seed := range []string{
		"", "[", `[{"id":1,"method":"tools/call","params":{"name":"a"}},{"result":1}]`, `{"id":-1e9,"method":"x"}`,
		`{"id":"\ud800","method":""}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, body string) {
		b, err := read(body)
		if err == nil && len(b.Messages) == 0 {
			t.Errorf("%q has neither messages nor an error", body)
		}
		w := httptest.NewRecorder()
		WriteRefusal(w, &http.Request{}, b, Refusal{Status: http.StatusTooManyRequests, Message: body, Limited: true})
		if !json.Valid(w.Body.Bytes()) {
			t.Errorf("%q is rejected with %s", body, w.Body)
		}
	})
}
