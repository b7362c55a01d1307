package console

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

const (
	// heartbeat is a stream's longest idle time, so both ends detect a lost connection.
	heartbeat = 10 * time.Second

	writeTimeout = 10 * time.Second

	firstStateTimeout = 5 * time.Second
)

func (c *Console) serveState(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), firstStateTimeout)
	defer cancel()
	if !c.hub.listen() { //nolint:contextcheck // run serves all clients, so it must outlive this request
		c.rejectViewer(w, r)
		return
	}
	defer c.hub.leave()
	at := c.hub.serialBefore(r.URL.Query().Get("rates") != "")
	for {
		n := c.hub.updateSince(at, 0)
		if n.state != nil {
			c.writeJSON(w, r, http.StatusOK, visible(n.state, c.config.Admin(r)))
			return
		}
		select {
		case <-n.updated:
		case <-ctx.Done():
			writeProblem(w, r, http.StatusServiceUnavailable, "the members did not respond in time")
			return
		case <-c.closed:
			writeProblem(w, r, http.StatusServiceUnavailable, "the node is stopping")
			return
		}
	}
}

// serveLive streams States and events. only=events omits States. back=N replays up to N events,
// followed by the event "caught".
func (c *Console) serveLive(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	back, err := parseReplayCount(query)
	if err != nil {
		writeProblem(w, r, http.StatusBadRequest, err.Error())
		return
	}
	if !c.hub.listen() { //nolint:contextcheck // run serves all clients, so it must outlive this request
		c.rejectViewer(w, r)
		return
	}
	defer c.hub.leave()
	s := &stream{w: w, control: http.NewResponseController(w)}
	_ = s.control.SetReadDeadline(time.Time{}) // the request has been read; an error means that there was no deadline
	h := w.Header()
	setSecurityHeaders(h)
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no")
	w.WriteHeader(http.StatusOK)
	admin := c.config.Admin(r)
	events := query.Get("only") == "events"
	hello := map[string]any{"admin": admin}
	if !events {
		hello["samples"] = c.hub.history()
	}
	if s.send("hello", hello) != nil {
		return
	}
	c.streamUpdates(r, s, admin, events, back)
}

func parseReplayCount(query url.Values) (int, error) {
	text := query.Get("back")
	if text == "" {
		return 0, nil
	}
	back, err := strconv.Atoi(text)
	if err != nil || back < 0 || back > eventsKept {
		return 0, errBack
	}
	return back, nil
}

// streamUpdates runs until the client disconnects or its admin token is removed.
func (c *Console) streamUpdates(r *http.Request, s *stream, admin, only bool, back int) {
	ctx := r.Context()
	ticker := time.NewTicker(heartbeat)
	defer ticker.Stop()
	var serial uint64
	if !only {
		serial = c.hub.serialBefore(true) // the first state after a pause would have rates of 0
	}
	if !c.awaitState(ctx, serial) {
		return
	}
	lastSent, caught := c.hub.eventBefore(back), false
	for {
		if admin && !c.config.Admin(r) {
			_ = s.send("bye", "the admin token was revoked") // best effort
			return
		}
		n := c.hub.updateSince(serial, lastSent)
		if n.lost > 0 && s.send("lost", n.lost) != nil {
			return
		}
		if len(n.events) > 0 && s.send("events", visibleEvents(n.events, admin)) != nil {
			return
		}
		if !caught && s.send("caught", len(n.events)) != nil {
			return
		}
		caught = true
		if n.state != nil && !only && s.send("state", visible(n.state, admin)) != nil {
			return
		}
		serial, lastSent = n.serial, n.last
		select {
		case <-n.updated:
		case <-ticker.C:
			if s.sendHeartbeat() != nil {
				return
			}
		case <-ctx.Done():
			return
		case <-c.closed:
			_ = s.send("bye", "the node is stopping") // best effort
			return
		}
	}
}

// awaitState waits for a state newer than serial. It returns false on cancellation or Close.
func (c *Console) awaitState(ctx context.Context, serial uint64) bool {
	for {
		n := c.hub.updateSince(serial, 0)
		if n.state != nil {
			return true
		}
		select {
		case <-n.updated:
		case <-ctx.Done():
			return false
		case <-c.closed:
			return false
		}
	}
}

func (c *Console) rejectViewer(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Retry-After", "10")
	writeProblem(w, r, http.StatusServiceUnavailable,
		"too many console connections to this node; the maximum is "+strconv.Itoa(c.config.MaxListeners))
}

// A stream sends server-sent events to one client.
type stream struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

func (s *stream) send(event string, data any) error {
	b, err := json.Marshal(data)
	if err != nil {
		return err
	}
	return s.write("event: " + event + "\ndata: " + string(b) + "\n\n")
}

func (s *stream) sendHeartbeat() error { return s.write("event: beat\ndata: 0\n\n") }

func (s *stream) write(text string) error {
	_ = s.control.SetWriteDeadline(time.Now().Add(writeTimeout)) // in tests there may be no connection
	if _, err := s.w.Write([]byte(text)); err != nil {
		return err
	}
	return s.control.Flush()
}

// An update is everything that is new for one client.
type update struct {
	state   *State // nil if the client has the latest state
	serial  uint64 // number of the latest state
	events  []Told // a copy for this client
	last    uint64 // number of the last event
	lost    int    // events dropped from the buffer
	updated <-chan struct{}
}

// updateSince returns the state if it is newer than serial, and the events after lastSent.
func (h *hub) updateSince(serial, lastSent uint64) update {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := update{serial: h.serial, last: h.lastEvent, updated: h.updated}
	if h.serial > serial {
		n.state = h.state
	}
	first := h.lastEvent - uint64(len(h.events))
	if lastSent < first {
		n.lost = int(first - lastSent)
		lastSent = first
	}
	n.events = append(n.events, h.events[min(lastSent-first, uint64(len(h.events))):]...)
	return n
}

// serialBefore returns the awaitState argument for a state at most two polls old. If rates is set
// it skips the first poll, which has none.
func (h *hub) serialBefore(rates bool) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.state != nil && time.Since(h.state.At) < 2*h.config.Every && (!rates || h.serial > 1):
		return h.serial - 1
	case rates && (h.state == nil || time.Since(h.state.At) > linger):
		return h.serial + 1
	}
	return h.serial
}

// eventBefore returns the cursor that replays the last back events.
func (h *hub) eventBefore(back int) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastEvent - uint64(min(back, len(h.events)))
}

// history returns the rates of the last minutes.
func (h *hub) history() []Sample {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Sample{}, h.samples...)
}
