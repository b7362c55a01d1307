package demo

import (
	"context"
	"encoding/json"
	"net/http"
	"time"
)

// A sender sends one response.
type sender struct {
	plan plan // the response's text, timing and simulated failure
	w    http.ResponseWriter
	ctx  context.Context //nolint:containedctx // ends with the request
	sent int             // chunks
}

// pause waits between chunks, or breaks the connection as planned. It returns false if the client
// has disconnected.
func (s *sender) pause() bool {
	if s.sent == s.plan.breakAfter {
		panic(http.ErrAbortHandler) // makes net/http close the connection
	}
	s.sent++
	if s.plan.pace == 0 {
		return s.ctx.Err() == nil
	}
	timer := time.NewTimer(s.plan.pace)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-s.ctx.Done():
		return false
	}
}

func (s *sender) sendWhole(v any) {
	if s.pause() {
		writeJSON(s.w, v)
	}
}

func (s *sender) beginStream() {
	h := s.w.Header()
	h.Set("Content-Type", "text/event-stream; charset=utf-8")
	h.Set("Cache-Control", "no-cache")
}

func (s *sender) sendEvent(name string, v any) {
	text, err := json.Marshal(v)
	if err != nil {
		return // cannot happen: v consists of strings and numbers
	}
	s.sendData(name, string(text))
}

// sendData omits an empty event name.
func (s *sender) sendData(name, data string) {
	text := "data: " + data + "\n\n"
	if name != "" {
		text = "event: " + name + "\n" + text
	}
	_, _ = s.w.Write([]byte(text)) // if the client disconnects, ctx ends
	_ = http.NewResponseController(s.w).Flush()
}

// sendTexts paces the chunks. It returns false if the client has disconnected.
func (s *sender) sendTexts(send func(text string)) bool {
	for _, text := range s.plan.parts() {
		if !s.pause() {
			return false
		}
		send(text)
	}
	if s.sent == s.plan.breakAfter {
		panic(http.ErrAbortHandler) // makes net/http close the connection
	}
	return true
}
