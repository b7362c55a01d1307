package llm

import (
	"bytes"
	"encoding/json"
)

// An Edit is a change to the body of a request before it is forwarded. The zero value changes nothing.
type Edit struct {
	Skip     int // bytes to drop at the start of the body: a byte order mark
	At, Over int // Text replaces the range [At, At+Over), counted after the skipped bytes
	Text     string
}

// Apply returns body with the change e. It does not modify body, and returns a part of it if e has no Text.
func (e Edit) Apply(body []byte) []byte {
	body = body[e.Skip:]
	if e.Text == "" {
		return body
	}
	edited := make([]byte, 0, len(body)-e.Over+len(e.Text))
	edited = append(edited, body[:e.At]...)
	edited = append(edited, e.Text...)
	return append(edited, body[e.At+e.Over:]...)
}

// readStreamOptions reads stream_options, and records the edit that makes the upstream report usage.
func (r *reader) readStreamOptions() {
	const param = "stream_options"
	first := r.peekByte()
	begin := r.at
	switch first {
	case '{':
		r.readIncludeUsage()
	case 'n':
		r.readRaw()
		r.usageEdit = Edit{At: begin, Over: r.at - begin, Text: `{"include_usage":true}`}
	default:
		r.readRaw()
		r.setError(param, "field %s must be an object", param)
	}
}

// readIncludeUsage reads the object in stream_options.
func (r *reader) readIncludeUsage() {
	const param = "stream_options.include_usage"
	begin, seen, empty := r.at, false, true
	r.readObject(func(key string) {
		empty = false
		if key != "include_usage" {
			r.readRaw()
			return
		}
		if seen {
			r.setError(param, "field %s appears twice in the body", param)
		}
		seen = true
		r.peekByte()
		at := r.at
		value := r.readRaw()
		switch {
		case bytes.Equal(value, []byte("true")):
			r.call.IncludeUsage = true
		case bytes.Equal(value, []byte("false")), bytes.Equal(value, []byte("null")):
			r.usageEdit = Edit{At: at, Over: len(value), Text: "true"}
		default:
			r.setError(param, "field %s must be true or false", param)
		}
	})
	switch {
	case seen:
	case empty:
		r.usageEdit = Edit{At: begin + 1, Text: `"include_usage":true`}
	default:
		r.usageEdit = Edit{At: begin + 1, Text: `"include_usage":true,`}
	}
}

// bodyEdit returns the change to make before the body is forwarded.
func (r *reader) bodyEdit() Edit {
	switch {
	case !r.call.Stream || r.call.IncludeUsage || !r.call.Endpoint.hasStreamOptions():
		return Edit{}
	case !r.endpoint.asksUsage || r.options.KeepStreamOptions:
		r.call.IncludeUsage = true // the gateway does not add usage, so it must not remove it from the answer
		return Edit{}
	case r.usageEdit.Text != "":
		return r.usageEdit
	}
	// The comma is valid because at least one field follows: stream.
	return Edit{At: bytes.IndexByte(r.text, '{') + 1, Text: `"stream_options":{"include_usage":true},`}
}

// appendRest appends what the client gets of event, a server-sent event of the endpoint e that has usage and no choice. That is nothing,
// unless the event has fields that upstreams send in their last event even if nobody asks for usage. These get an event with an
// empty choice, because clients that have not asked for usage expect a choice in each event.
func appendRest(out, event []byte, e Endpoint) []byte {
	var data []byte
	for _, line := range bytes.FieldsFunc(event, func(r rune) bool { return r == '\r' || r == '\n' }) {
		if value, ok := bytes.CutPrefix(line, []byte(dataField+":")); ok {
			data = append(data, value...)
		}
	}
	if !startsObject(data) || !json.Valid(data) {
		return out
	}
	rest, hasMore := []byte(dataField+`: {"choices":[{"index":0,"delta":{},"finish_reason":null}]`), false
	if e == Completions {
		rest = []byte(dataField + `: {"choices":[{"index":0,"text":"","finish_reason":null}]`)
	}
	c := cursor{text: data}
	c.readObject(func(name string) {
		value := c.readRaw()
		switch name {
		case "choices", "usage":
			return
		case "id", "object", "created", "model", "system_fingerprint", "service_tier", "obfuscation":
		default:
			hasMore = hasMore || string(value) != "null"
		}
		rest = append(append(append(append(rest, ','), quoteJSON(name)...), ':'), value...)
	})
	if !hasMore {
		return out
	}
	return append(append(out, rest...), "}\n\n"...)
}
