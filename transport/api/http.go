package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/internal/problem"
)

// The paths of the HTTP API.
const (
	PathCheck  = "/v1/check"
	PathReset  = "/v1/reset"
	PathBlock  = "/v1/block"
	PathStatus = "/v1/status"

	PathReserve = "/v1/reserve"
	PathSettle  = "/v1/settle"
	PathCancel  = "/v1/cancel"
	PathAcquire = "/v1/acquire"
	PathRelease = "/v1/release"
)

// NewHTTP returns the HTTP/JSON API over l: POST /v1/check, /v1/reserve, /v1/settle, /v1/cancel,
// /v1/acquire, /v1/release, /v1/reset and /v1/block, and GET /v1/status.
//
// Durations are milliseconds, rounded up; -1 means never. An array of checks yields an array of
// decisions, and the top level repeats the first denial, or else the decision with the fewest
// tokens. Responses to queued requests are delayed. If that is not possible (see Config.MaxHold),
// the caller must wait for delay_ms. A denial has status 429, or 503 if the limit was not checked.
func NewHTTP(l capability.Limiter, c Config) http.Handler {
	c = c.withDefaults()
	h := &handler{
		limiter: l, meter: capability.MeterOr(c.Meter, l),
		limits: newLimitCache(), delayer: newDelayer(c), log: c.Log, routes: routes(),
	}
	h.buffers.New = func() any { return new(buffers) }
	return h
}

type route struct {
	path string
	post func(*handler, http.ResponseWriter, *http.Request, *buffers) error // nil for PathStatus, which takes GET
}

// routes returns the routes in search order, most frequent first.
func routes() []route {
	return []route{
		{PathCheck, (*handler).serveCheck},
		{PathReserve, (*handler).serveReserve},
		{PathSettle, (*handler).serveSettle},
		{PathAcquire, (*handler).serveAcquire},
		{PathRelease, (*handler).serveCancel},
		{PathCancel, (*handler).serveCancel},
		{PathReset, (*handler).serveReset},
		{PathBlock, (*handler).serveBlock},
		{PathStatus, nil},
	}
}

// A handler serves the HTTP/JSON API.
type handler struct {
	limiter capability.Limiter
	meter   capability.Meter
	limits  *limitCache
	delayer *delayer
	log     *slog.Logger
	routes  []route
	buffers sync.Pool // of *buffers
}

// buffers are pooled per-request buffers.
type buffers struct {
	body     []byte
	scanner  scanner
	decoder  decoder
	applied  []problem.Applied
	out      bytes.Buffer
	response jsonResponse
}

const maxPooledBytes = 64 << 10

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h.serve(w, r); err != nil {
		h.writeProblem(w, r, err)
	}
}

// serve writes the response, or returns an error without writing one.
func (h *handler) serve(w http.ResponseWriter, r *http.Request) error {
	for i := range h.routes {
		switch at := &h.routes[i]; {
		case at.path != r.URL.Path:
		case at.post == nil:
			return h.serveStatus(w, r)
		default:
			return h.servePost(w, r, at.post)
		}
	}
	err := fmt.Errorf("%w: %s; expected POST %s, POST %s or GET %s",
		failure.ErrNotFound, clipText(r.URL.Path), PathCheck, PathReset, PathStatus)
	if r.Method == http.MethodPost { // probably a check; browsers and probes send GET
		return capability.Count(h.meter, err)
	}
	return err
}

// servePost reads the body and calls serve. If it returns an error, it has not responded.
func (h *handler) servePost(
	w http.ResponseWriter, r *http.Request, serve func(*handler, http.ResponseWriter, *http.Request, *buffers) error,
) error {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return capability.Count(h.meter, fmt.Errorf("%w: %s %s; expected POST", failure.ErrMethod, clipText(r.Method), r.URL.Path))
	}
	if err := requireJSON(r.Header); err != nil {
		return capability.Count(h.meter, err)
	}
	k := h.buffers.Get().(*buffers)
	defer h.recycle(k)
	if err := k.readBody(w, r); err != nil {
		return capability.Count(h.meter, err)
	}
	return serve(h, w, r, k)
}

func (h *handler) recycle(k *buffers) {
	if cap(k.body) > maxPooledBytes || k.out.Cap() > maxPooledBytes {
		return
	}
	clear(k.decoder.checks) // lets the GC free their strings
	clear(k.applied)
	clear(k.response.Checks)
	k.out.Reset()
	h.buffers.Put(k)
}

func (k *buffers) readBody(w http.ResponseWriter, r *http.Request) error {
	k.body = k.body[:0]
	if r.ContentLength > MaxBody {
		return tooLarge()
	}
	in := http.MaxBytesReader(w, r.Body, MaxBody)
	for {
		if len(k.body) == cap(k.body) {
			k.body = append(k.body, make([]byte, max(512, len(k.body)))...)[:len(k.body)]
		}
		n, err := in.Read(k.body[len(k.body):cap(k.body)])
		k.body = k.body[:len(k.body)+n]
		switch {
		case err == nil:
		case errors.Is(err, io.EOF):
			return nil
		default:
			return BodyError(err, len(k.body))
		}
	}
}

// BodyError maps err, a failure to read a request body after the given number of bytes. The body
// must have been read with http.MaxBytesReader and MaxBody.
func BodyError(err error, read int) error {
	var (
		large *http.MaxBytesError
		late  net.Error
	)
	switch {
	case errors.As(err, &large):
		return tooLarge()
	case errors.As(err, &late) && late.Timeout():
		return fmt.Errorf("%w: timed out after reading %d bytes of the body; send it without pauses, or split the request",
			failure.ErrSlow, read)
	}
	return fmt.Errorf("%w: the body is truncated after %d bytes", failure.ErrRequest, read)
}

func tooLarge() error {
	return fmt.Errorf("%w: the body exceeds %d bytes; send checks that need not be atomic in separate requests",
		failure.ErrTooLarge, MaxBody)
}

const curlContentType = "application/x-www-form-urlencoded"

// requireJSON returns an error unless the Content-Type is JSON, missing, or curl's default.
//
// Any web page can send curl's default type without a CORS preflight. Browsers add Origin to every
// POST, so that type is rejected if Origin is set.
func requireJSON(h http.Header) error {
	if coding := h.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return fmt.Errorf("%w: Content-Encoding is %q; send the body uncompressed", failure.ErrMediaType, clipText(coding))
	}
	switch contentType := h.Get("Content-Type"); contentType {
	case "", "application/json":
		return nil
	case curlContentType:
		if h.Get("Origin") == "" && h.Get("Sec-Fetch-Site") == "" {
			return nil
		}
		return fmt.Errorf("%w: Content-Type is %q; browsers must send application/json", failure.ErrMediaType, contentType)
	default:
		kind, params, err := mime.ParseMediaType(contentType)
		if charset := params["charset"]; err == nil && kind == "application/json" &&
			(charset == "" || strings.EqualFold(charset, "utf-8")) {
			return nil
		}
		return fmt.Errorf("%w: Content-Type is %q; expected application/json", failure.ErrMediaType, clipText(contentType))
	}
}

func (h *handler) serveCheck(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := h.decoderOf(k)
	if err := d.decode(); err != nil {
		return capability.Count(h.meter, err)
	}
	return h.respondToChecks(w, r, k)
}

// respondToChecks decides the checks decoded in k and writes the response.
func (h *handler) respondToChecks(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := &k.decoder
	v, err := decideAll(r.Context(), h.limiter, d.checks)
	if err != nil {
		return err
	}
	left, err := h.delayer.wait(r.Context(), v.delay)
	if err != nil {
		return err
	}
	v.setDelayLeft(left)
	k.fillApplied(&v)
	problem.WriteHeaders(w.Header(), k.applied)
	k.response.fill(d.checks, &v, d.many)
	encoder := json.NewEncoder(&k.out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(&k.response); err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	status := http.StatusOK
	if r := &d.checks[v.main].req; problem.IsUnknown(&v.decisions[v.main], &r.Limit, r.OnLost, r.Cost) {
		status = http.StatusServiceUnavailable
	} else if !v.allowed {
		status = http.StatusTooManyRequests
	}
	writeJSON(w, status, k.out.Bytes())
	return nil
}

func (k *buffers) fillApplied(v *verdict) {
	k.applied = k.applied[:0]
	for i := range k.decoder.checks {
		c := &k.decoder.checks[i]
		k.applied = append(k.applied, problem.Applied{Name: c.label(), Limit: c.req.Limit, Decision: v.decisions[i]})
	}
}

func (h *handler) serveReset(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := h.decoderOf(k)
	key, err := d.resetKey()
	if err != nil {
		return err
	}
	if err := h.limiter.Reset(presence.OfHTTP(r), key); err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, []byte("{\"reset\":true}\n"))
	return nil
}

func (h *handler) serveStatus(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		return fmt.Errorf("%w: %s %s; expected GET", failure.ErrMethod, clipText(r.Method), r.URL.Path)
	}
	b, err := json.Marshal(h.limiter.Status())
	if err != nil {
		return fmt.Errorf("status: %w", err)
	}
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, http.StatusOK, append(b, '\n'))
	return nil
}

func writeJSON(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	h["Content-Type"] = []string{"application/json"}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client disconnected
}
