package llm

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"path"
	"strings"
)

// A streamEnding is an API's mid-stream error format. SDKs deliver the preceding text and then
// raise the error. A length stop reason would be quieter, but agents would continue.
type streamEnding struct {
	paths       string // space-separated, as in endpoint.paths
	format      format
	needsAlt    bool // only with alt=sse
	appendError func(text []byte, d Refusal, at streamPosition) []byte
}

// streamEndings is searched in order.
//
//nolint:gochecknoglobals // a table that is only read
var streamEndings = [...]streamEnding{
	{paths: "/completions", format: formatSSE, appendError: func(text []byte, d Refusal, _ streamPosition) []byte {
		return append(appendEvent(text, "", openAIBody(d)), dataField+": "+doneMarker+"\n\n"...)
	}},
	{paths: "/responses", format: formatSSE, appendError: appendFailedResponse},
	{paths: "/messages /{model}:streamRawPredict", format: formatSSE, appendError: func(text []byte, d Refusal, _ streamPosition) []byte {
		return appendEvent(text, "error", anthropicBody(d))
	}},
	{
		paths: "/{model}:streamGenerateContent", format: formatSSE, needsAlt: true,
		appendError: func(text []byte, d Refusal, _ streamPosition) []byte {
			return appendEvent(text, "", googleBody(d))
		},
	},
	{
		paths: "/model/{model}/converse-stream /model/{model}/invoke-with-response-stream", format: formatAWSFrames,
		appendError: appendException,
	},
	{paths: "/api/chat /api/generate", format: formatJSONLines, appendError: func(text []byte, d Refusal, _ streamPosition) []byte {
		return append(appendJSON(text, ollamaError{d.Message}), '\n')
	}},
}

func (q *Request) streamEnding() *streamEnding {
	if !q.Stream || q.Background || q.cost != promptAndOutput {
		return nil
	}
	clean := path.Clean(q.path)
	for i := range streamEndings {
		for pattern := range strings.FieldsSeq(streamEndings[i].paths) {
			if _, ok := matchPath(pattern, clean); ok {
				return &streamEndings[i]
			}
		}
	}
	return nil
}

func appendJSON(text []byte, v any) []byte {
	encoded, _ := json.Marshal(v) // v consists of strings and integers
	return append(text, encoded...)
}

// appendEvent appends a server-sent event. Its name may be empty.
func appendEvent(text []byte, name string, data any) []byte {
	if name != "" {
		text = append(text, "event: "+name+"\n"...)
	}
	return append(appendJSON(append(text, dataField+": "...), data), "\n\n"...)
}

// A streamPosition tracks an OpenAI Responses stream. It may miss values split across reads.
type streamPosition struct {
	id   string // of the response
	next int    // the sequence number of the next event
}

// read cannot match model output, whose quotes are escaped.
func (p *streamPosition) read(piece []byte) {
	const number, id = `"sequence_number":`, `"resp_`
	if p.id == "" && p.next == 0 {
		_, rest, _ := bytes.Cut(piece, []byte(id))
		if end := bytes.IndexByte(rest, '"'); end > 0 && end < maxLabel {
			p.id = id[1:] + string(rest[:end])
		}
	}
	if _, after, ok := bytes.CutLast(piece, []byte(number)); ok {
		n := 0
		for _, b := range bytes.TrimLeft(after, " ") {
			if b < '0' || b > '9' {
				break
			}
			n = 10*n + int(b-'0')
		}
		p.next = max(p.next, n+1)
	}
}

// appendFailedResponse appends error and response.failed events. OpenAI's SDKs raise only on the
// first's error field and declare its other fields; Codex reads only the second.
func appendFailedResponse(text []byte, d Refusal, at streamPosition) []byte {
	type object = map[string]any
	cause := openAIBody(d).Error
	if d.Final {
		cause.Code = new("invalid_prompt") // after other codes, Codex and opencode retry or print their own text
	}
	text = appendEvent(text, "error", object{
		"type": "error", "sequence_number": at.next, "error": cause, "code": cause.Code, "message": cause.Message, "param": nil,
	})
	return appendEvent(text, "response.failed", object{"type": "response.failed", "sequence_number": at.next + 1, "response": object{
		"id": at.id, "object": "response", "status": "failed", "output": []any{},
		"error": object{"code": cause.Code, "message": cause.Message},
	}})
}

// appendException appends a Bedrock exception frame, whose name starts in lowercase.
func appendException(text []byte, d Refusal, _ streamPosition) []byte {
	const stringValue = 7
	kind := bedrockType(d.Status)
	var headers []byte
	for _, h := range [...][2]string{
		{":message-type", "exception"}, {":exception-type", strings.ToLower(kind[:1]) + kind[1:]}, {":content-type", "application/json"},
	} {
		headers = append(append(append(headers, byte(len(h[0]))), h[0]...), stringValue)
		headers = append(binary.BigEndian.AppendUint16(headers, uint16(len(h[1]))), h[1]...)
	}
	payload, begin := appendJSON(nil, map[string]string{"message": d.Message}), len(text)
	text = binary.BigEndian.AppendUint32(text, uint32(preludeLen+len(headers)+len(payload)+checksumLen))
	text = binary.BigEndian.AppendUint32(text, uint32(len(headers)))
	text = binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text[begin:]))
	text = append(append(text, headers...), payload...)
	return binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text[begin:]))
}
