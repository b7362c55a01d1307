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
	// heartbeat is the longest pause between two messages of a stream, so that both ends notice a lost connection.
	heartbeat = 10 * time.Second

	// writeMost is how long writing one message may take.
	writeMost = 10 * time.Second

	// firstMost is how long a client waits for the first state.
	firstMost = 5 * time.Second
)

// serveState answers with the next State.
func (c *Console) serveState(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), firstMost)
	defer cancel()
	if !c.hub.listen() { //nolint:contextcheck // run serves all clients, so it must outlive this request
		c.refuseListener(w, r)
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
		case <-n.more:
		case <-ctx.Done():
			writeProblem(w, r, http.StatusServiceUnavailable, "the members did not respond in time")
			return
		case <-c.closed:
			writeProblem(w, r, http.StatusServiceUnavailable, "the node is stopping")
			return
		}
	}
}

// serveLive streams States and events until the client disconnects or the console is closed. With only=events it
// sends no States. With back=N it first sends up to N earlier events, and then the event "caught".
func (c *Console) serveLive(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	back, err := backOf(query)
	if err != nil {
		writeProblem(w, r, http.StatusBadRequest, err.Error())
		return
	}
	if !c.hub.listen() { //nolint:contextcheck // run serves all clients, so it must outlive this request
		c.refuseListener(w, r)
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

// backOf returns the number of earlier events that the client wants.
func backOf(query url.Values) (int, error) {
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

// streamUpdates sends updates until the client disconnects, or until the client's admin token is removed.
func (c *Console) streamUpdates(r *http.Request, s *stream, admin, only bool, back int) {
	ctx := r.Context()
	beat := time.NewTicker(heartbeat)
	defer beat.Stop()
	var serial uint64
	if !only {
		serial = c.hub.serialBefore(true) // the first state after a pause would have rates of 0
	}
	if !c.awaitState(ctx, serial) {
		return
	}
	told, caught := c.hub.eventBefore(back), false
	for {
		if admin && !c.config.Admin(r) {
			_ = s.send("bye", "the admin token was revoked") // an error means that the client is gone
			return
		}
		n := c.hub.updateSince(serial, told)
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
		serial, told = n.serial, n.last
		select {
		case <-n.more:
		case <-beat.C:
			if s.beat() != nil {
				return
			}
		case <-ctx.Done():
			return
		case <-c.closed:
			_ = s.send("bye", "the node is stopping") // an error means that the client is gone
			return
		}
	}
}

// awaitState waits for a state whose serial number exceeds the given one. It returns false if ctx ends or the console
// is closed first.
func (c *Console) awaitState(ctx context.Context, serial uint64) bool {
	for {
		n := c.hub.updateSince(serial, 0)
		if n.state != nil {
			return true
		}
		select {
		case <-n.more:
		case <-ctx.Done():
			return false
		case <-c.closed:
			return false
		}
	}
}

// refuseListener answers that too many clients are watching.
func (c *Console) refuseListener(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Retry-After", "10")
	writeProblem(w, r, http.StatusServiceUnavailable, "too many console connections to this node; the maximum is "+strconv.Itoa(c.config.MaxListeners))
}

// A stream sends server-sent events to one client.
type stream struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

// send sends data as an event with that name.
func (s *stream) send(event string, data any) error {
	b, err := json.Marshal(data)
	if err != nil {
		return err
	}
	return s.write("event: " + event + "\ndata: " + string(b) + "\n\n")
}

// beat sends an event without content.
func (s *stream) beat() error { return s.write("event: beat\ndata: 0\n\n") }

func (s *stream) write(text string) error {
	_ = s.control.SetWriteDeadline(time.Now().Add(writeMost)) // in tests there may be no connection
	if _, err := s.w.Write([]byte(text)); err != nil {
		return err
	}
	return s.control.Flush()
}

// An update is everything that is new for one client.
type update struct {
	state  *State // nil if the client has the latest state
	serial uint64 // number of the latest state
	events []Told // a copy for this client
	last   uint64 // number of the last event
	lost   int    // number of events that are no longer kept
	more   <-chan struct{}
}

// updateSince returns the latest state if it is newer than serial, and the events whose numbers exceed the argument
// told.
func (h *hub) updateSince(serial, told uint64) update {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := update{serial: h.serial, last: h.lastEvent, more: h.more}
	if h.serial > serial {
		n.state = h.state
	}
	first := h.lastEvent - uint64(len(h.events))
	if told < first {
		n.lost = int(first - told)
		told = first
	}
	n.events = append(n.events, h.events[min(told-first, uint64(len(h.events))):]...)
	return n
}

// serialBefore returns the number to pass to awaitState for a client that wants a single state. The state will not be
// older than two polls. If the argument rates is true, the state will not be that of the first poll, because computing
// rates takes two polls.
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

// eventBefore returns the event number after which a client receives the most recent events. The argument back is how
// many of them it wants.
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
