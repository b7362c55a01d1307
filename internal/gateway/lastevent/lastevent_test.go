package lastevent

import "testing"

// The end is reported at the final message's last byte, for any chunking.
func TestEndFinder(t *testing.T) {
	for _, c := range []struct {
		finder Finder
		text   string // ends with the last message
	}{
		{Finder{rule: AtDone, events: true, left: 1}, ": [DONE]\n\ndata: {\"type\":\"error\"}\n\ndata: x[DONE]\n\ndata:[DONE]"},
		{Finder{rule: AtModel, events: true, left: 1}, "data: {\"choices\":[],\"done\":true}\r\rdata: {\"error\":null}\r\rdata: [DONE]"},
		{
			Finder{rule: AtModel, events: true, left: 1},
			"data: {\"type\":\"ping\"}\r\n\r\ndata: {\"a\":\"\\\\\",\r\ndata: \"type\" : \"message_stop\"}",
		},
		{Finder{rule: AtModel, events: true, left: 1}, "data: {\"broken\n\ndata: {\"error\":{\"message\":\"}\\\"}\"}}"},
		{Finder{rule: AtModel, left: 1}, `{"message":{"done":true},"done":false}` + "\n" + `{"done":true,"eval_count":4}`},
		{Finder{rule: AtModel, left: 1}, `{"event_type":"text-generation","text":"stream-end"}{"event_type":"stream-end"}`},
		{Finder{rule: AtObject, left: 1}, ` {"type":"message","choices":[{"a":"}"}],"usage":{}}`},
		{Finder{rule: AtResponse, left: 2}, `[{"result":{},"id":1},{"id":2,"error":{}}`},
		{
			Finder{rule: AtResponse, events: true, left: 2},
			"data: {\"id\":1,\"result\":1}\n\ndata: {\"id\":7,\"method\":\"result\"}\n\ndata: {\"result\":{}}",
		},
		{Finder{rule: AtResponse, left: 1}, "{\"result\":[NaN,Infinity,-Infinity,\"\t\"]}"},
	} {
		for size := 1; size <= len(c.text); size++ {
			f := c.finder
			for at := 0; at < len(c.text); at += size {
				to := min(at+size, len(c.text))
				if got := f.Feed([]byte(c.text[at:to])); got != (to == len(c.text)) {
					t.Fatalf("in pieces of %d bytes, after %q: the end is found: %t", size, c.text[:to], got)
				}
			}
		}
	}
}

// The result is independent of chunking.
func FuzzEndFinder(f *testing.F) {
	f.Add([]byte("data: {\"type\":\"message_stop\"}\r\n\r\ndata: [DONE]\n\n"), uint8(1), true, uint(7))
	f.Add([]byte(`[{"result":{}},{"done":true}]`), uint8(3), false, uint(3))
	f.Fuzz(func(t *testing.T, body []byte, rule uint8, events bool, cut uint) {
		whole := Finder{rule: Rule(rule % 4), events: events, left: 1}
		parts, at := whole, cut%uint(len(body)+1)
		parts.Feed(body[:at])
		if got, want := parts.Feed(body[at:]), whole.Feed(body); got != want {
			t.Errorf("split at %d: %t, whole: %t", at, got, want)
		}
	})
}
