package feedback

import (
	"bytes"
	"encoding/json"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

const failedResponse = "response.failed"

var typePrefix = regexp.MustCompile(`^(?:event: ?|data: ?\{\s*"type":\s*")([\w.]+)`)

// eventType returns the name or leading type field of a possibly truncated event, or "".
func eventType(event []byte) string {
	for line := range bytes.Lines(event) {
		if m := typePrefix.FindSubmatch(line[:min(len(line), 80)]); m != nil {
			return string(m[1])
		}
	}
	return ""
}

// eventData returns an event's payload. It includes lines without a field name, because Gemini can
// end a stream with a bare JSON error.
func eventData(event []byte) (data []byte) {
	for line := range bytes.Lines(event) {
		switch field, value, _ := bytes.Cut(line, []byte(":")); string(field) {
		case "", "event", "id", "retry":
		case "data":
			data = append(data, value...)
		default:
			data = append(data, line...)
		}
	}
	return bytes.TrimSpace(data)
}

func isOpeningType(name string) bool {
	switch name {
	case "response.created", "response.in_progress", "response.queued", "message_start", "ping", "keepalive":
		return true
	}
	return false
}

// isOpeningEvent reports whether an event has neither output nor a result.
func isOpeningEvent(event []byte) bool {
	if isOpeningType(eventType(event)) {
		return true
	}
	var chunk struct {
		Type    string `json:"type"`
		Error   any    `json:"error"`
		Choices []struct {
			Delta        map[string]any `json:"delta"`
			Text         string         `json:"text"`
			FinishReason string         `json:"finish_reason"`
		} `json:"choices"`
	}
	data := eventData(event)
	if json.Unmarshal(data, &chunk) != nil || chunk.Error != nil {
		return len(data) == 0
	}
	for _, c := range chunk.Choices {
		if c.Text != "" || c.FinishReason != "" {
			return false
		}
		for name, value := range c.Delta {
			if name != "role" && value != nil && value != "" {
				return false
			}
		}
	}
	return chunk.Choices != nil || isOpeningType(chunk.Type) || string(data) == "{}"
}

// A rejection is a rate limit, overload or server error in a stream.
type rejection struct {
	status int    // the equivalent HTTP status, or 0 for no rejection
	body   []byte // only the error object, without output or echoed input
}

// rejectionIn looks only at the fields in which providers report errors. Callers control the rest.
func rejectionIn(event []byte) rejection {
	if !bytes.Contains(event, []byte(`error"`)) {
		return rejection{}
	}
	name := eventType(event)
	if strings.HasPrefix(name, "response.") && name != failedResponse && name != "response.error" {
		return rejection{}
	}
	var e struct {
		Type     string          `json:"type"`
		Error    json.RawMessage `json:"error"`
		Response struct {
			Error json.RawMessage `json:"error"`
		} `json:"response"`
	}
	body := eventData(event)
	switch err := json.Unmarshal(body, &e); {
	case err != nil:
		return rejection{}
	case bytes.HasPrefix(e.Error, []byte("{")):
		body = e.Error
	case e.Type == failedResponse:
		body = e.Response.Error
	case e.Type != "error":
		return rejection{}
	}
	return rejection{errorStatus(body), body[:min(len(body), maxErrorBody)]}
}

// errorStatus returns the HTTP status that an error of the upstream stands for, or 0 if it may be the caller's.
func errorStatus(object []byte) int {
	var fields map[string]json.RawMessage
	if json.Unmarshal(object, &fields) != nil {
		return 0
	}
	for _, name := range [...]string{"code", "type", "status"} {
		code := strings.ToLower(strings.Trim(string(fields[name]), `"`))
		status, _ := strconv.Atoi(code)
		switch class := OutcomeOfStatus(status); {
		case status >= 400 && status < 600 && (class == Throttled || class.IsUnhealthy()):
			return status
		case code == "too_many_requests", code == "resource_exhausted", code == "insufficient_quota", strings.HasPrefix(code, "rate_limit"):
			return http.StatusTooManyRequests
		case code == "unavailable", code == "no_capacity", code == "slow_down",
			strings.HasPrefix(code, "service_unavailable"), strings.Contains(code, "overloaded"):
			return StatusOverloaded
		case code == "server_error", code == "api_error", strings.HasPrefix(code, "internal"):
			return http.StatusInternalServerError
		}
	}
	return 0
}

func (r rejection) feedback(h http.Header, learn []string) schedule.Feedback {
	f := Read(r.status, h, time.Now(), learn)
	f.Cause = "rate limit error in a stream"
	switch class := OutcomeOfStatus(r.status); {
	case class == Overloaded:
		f.Cause = "overload error in a stream"
	case class.IsUnhealthy():
		f.Cause = "server error in a stream"
	}
	return withErrorBody(f, string(r.body))
}
