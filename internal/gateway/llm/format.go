package llm

import (
	"mime"
	"net/http"
	"strings"
)

// A format is a response's framing.
type format uint8

const (
	formatJSON      format = iota // one JSON value
	formatJSONLines               // a sequence of JSON values
	formatSSE                     // one JSON value per event
	formatAWSFrames               // one JSON value per frame
	formatOpaque                  // not parsed
)

// formatOf returns the format after decompression.
func formatOf(c Call, header http.Header) format {
	kind, _, err := mime.ParseMediaType(header.Get("Content-Type"))
	if err != nil && c.Stream {
		return formatSSE
	}
	switch kind {
	case "text/event-stream":
		return formatSSE
	case "application/x-ndjson", "application/ndjson", "application/jsonl", "application/x-jsonlines", "application/stream+json":
		return formatJSONLines
	case "application/vnd.amazon.eventstream":
		return formatAWSFrames
	}
	switch general, _, _ := strings.Cut(kind, "/"); general {
	case "audio", "image", "video":
		return formatOpaque
	}
	return formatJSON
}
