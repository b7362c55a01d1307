package llm

import (
	"mime"
	"net/http"
	"strings"
)

// A form is the format of an answer.
type form uint8

const (
	formWhole  form = iota // one JSON value
	formLines              // several JSON values, one after the other
	formStream             // server-sent events with one JSON value each
	formFramed             // frames of an AWS event stream with one JSON value each
	formSealed             // a format that is not read
)

// formOf returns the format of an answer to c after decompression.
func formOf(c Call, header http.Header) form {
	kind, _, err := mime.ParseMediaType(header.Get("Content-Type"))
	if err != nil && c.Stream {
		return formStream
	}
	switch kind {
	case "text/event-stream":
		return formStream
	case "application/x-ndjson", "application/ndjson", "application/jsonl", "application/x-jsonlines", "application/stream+json":
		return formLines
	case "application/vnd.amazon.eventstream":
		return formFramed
	}
	switch general, _, _ := strings.Cut(kind, "/"); general {
	case "audio", "image", "video":
		return formSealed
	}
	return formWhole
}
