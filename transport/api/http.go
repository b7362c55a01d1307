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

	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/describe"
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

// NewHTTP returns the HTTP/JSON API over l: POST /v1/check, /v1/reserve, /v1/settle, /v1/cancel, /v1/acquire, /v1/release,
// /v1/reset and /v1/block, and GET /v1/status.
//
// Durations are in whole milliseconds, rounded up; -1 means never. If the body has an array of checks, the answer has
// an array of their decisions. The top level of the answer repeats one of these decisions: the first denial or, if there is
// none, the decision with the fewest tokens left. The server delays the answer to a request that has to wait for its turn. If
// it cannot delay the answer (see Config.MaxHold), the field delay_ms has the time that the caller has to wait.
func NewHTTP(l Limiter, c Config) http.Handler {
	c = c.withDefaults()
	h := &handler{limiter: l, limits: newLimits(), delayer: newDelayer(c), log: c.Log, routes: routes()}
	h.buffers.New = func() any { return new(buffers) }
	return h
}

// Paths returns the paths of the handler of NewHTTP. The handler answers other paths with 404.
func Paths() []string {
	var paths []string
	for _, r := range routes() {
		paths = append(paths, r.path)
	}
	return paths
}

// A route is a path of the HTTP API with the handler of its POST requests.
type route struct {
	path string
	post func(*handler, http.ResponseWriter, *http.Request, *buffers) error // nil for PathStatus, which takes GET
}

// routes returns the routes of the HTTP API. They are searched in this order, so the most frequent one comes first.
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
	limiter Limiter
	limits  *limits
	delayer *delayer
	log     *slog.Logger
	routes  []route
	buffers sync.Pool // of *buffers
}

// buffers are the buffers of one request. The next request uses them again.
type buffers struct {
	body     []byte
	decoder  decoder
	applied  []describe.Applied
	out      bytes.Buffer
	response jsonResponse
}

// maxKept is the size in bytes up to which a buffer is kept for the next request.
const maxKept = 64 << 10

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h.serve(w, r); err != nil {
		h.writeProblem(w, r, err)
	}
}

// serve answers r, or returns an error without answering.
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
	err := fmt.Errorf("%w: %s; expected POST %s, POST %s or GET %s", transport.ErrNotFound, clipText(r.URL.Path), PathCheck, PathReset, PathStatus)
	if r.Method == http.MethodPost { // probably a check; browsers and probes send GET
		return notJudged(h.limiter, err)
	}
	return err
}

// servePost reads the body of a POST request and passes it to serve. If it returns an error it has not answered yet.
func (h *handler) servePost(w http.ResponseWriter, r *http.Request, serve func(*handler, http.ResponseWriter, *http.Request, *buffers) error) error {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return notJudged(h.limiter, fmt.Errorf("%w: %s %s; expected POST", transport.ErrMethod, clipText(r.Method), r.URL.Path))
	}
	if err := isJSON(r.Header); err != nil {
		return notJudged(h.limiter, err)
	}
	k := h.buffers.Get().(*buffers)
	defer h.recycle(k)
	if err := k.readBody(w, r); err != nil {
		return notJudged(h.limiter, err)
	}
	return serve(h, w, r, k)
}

// recycle keeps k for the next request.
func (h *handler) recycle(k *buffers) {
	if cap(k.body) > maxKept || k.out.Cap() > maxKept {
		return
	}
	clear(k.decoder.checks) // otherwise the strings in them could not be freed
	clear(k.applied)
	clear(k.response.Checks)
	k.out.Reset()
	h.buffers.Put(k)
}

// readBody reads the body of r.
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

// BodyError returns the error for a request whose body could not be read because of err. The argument read is the number of
// bytes received. The body must have been read with http.MaxBytesReader and MaxBody.
func BodyError(err error, read int) error {
	var (
		large *http.MaxBytesError
		late  net.Error
	)
	switch {
	case errors.As(err, &large):
		return tooLarge()
	case errors.As(err, &late) && late.Timeout():
		return fmt.Errorf("%w: timed out after reading %d bytes of the body; send it without pauses, or split the request", transport.ErrSlow, read)
	}
	return fmt.Errorf("%w: the body is truncated after %d bytes", transport.ErrRequest, read)
}

// tooLarge returns the error for a body that is longer than MaxBody.
func tooLarge() error {
	return fmt.Errorf("%w: the body exceeds %d bytes; send checks that need not be atomic in separate requests", transport.ErrTooLarge, MaxBody)
}

// typeOfCurl is the Content-Type that curl -d sends, regardless of the body.
const typeOfCurl = "application/x-www-form-urlencoded"

// isJSON returns an error unless the Content-Type is JSON, missing, or the default of a program such as curl.
//
// Any web page can make a browser send curl's default type here, without the CORS preflight that application/json needs. But
// browsers add an Origin header to every POST, so isJSON refuses that type if Origin is set.
func isJSON(h http.Header) error {
	if coding := h.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return fmt.Errorf("%w: Content-Encoding is %q; send the body uncompressed", transport.ErrMediaType, clipText(coding))
	}
	switch said := h.Get("Content-Type"); said {
	case "", "application/json":
		return nil
	case typeOfCurl:
		if h.Get("Origin") == "" && h.Get("Sec-Fetch-Site") == "" {
			return nil
		}
		return fmt.Errorf("%w: Content-Type is %q; browsers must send application/json", transport.ErrMediaType, said)
	default:
		kind, params, err := mime.ParseMediaType(said)
		if charset := params["charset"]; err == nil && kind == "application/json" && (charset == "" || strings.EqualFold(charset, "utf-8")) {
			return nil
		}
		return fmt.Errorf("%w: Content-Type is %q; expected application/json", transport.ErrMediaType, clipText(said))
	}
}

// serveCheck answers POST /v1/check.
func (h *handler) serveCheck(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := &k.decoder
	*d = decoder{scanner: scanner{data: k.body}, limits: h.limits, checks: d.checks[:0]}
	if err := d.decode(); err != nil {
		return notJudged(h.limiter, err)
	}
	return h.answerChecks(w, r, k)
}

// answerChecks decides on the checks that k has decoded, and answers.
func (h *handler) answerChecks(w http.ResponseWriter, r *http.Request, k *buffers) error {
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
	describe.WriteHeaders(w.Header(), k.applied)
	k.response.fill(d.checks, &v, d.many)
	encoder := json.NewEncoder(&k.out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(&k.response); err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	status := http.StatusOK
	if !v.allowed {
		status = http.StatusTooManyRequests
	}
	writeJSON(w, status, k.out.Bytes())
	return nil
}

// fillApplied fills in k.applied, from which the headers of v are made.
func (k *buffers) fillApplied(v *verdict) {
	k.applied = k.applied[:0]
	for i := range k.decoder.checks {
		c := &k.decoder.checks[i]
		k.applied = append(k.applied, describe.Applied{Name: c.label(), Limit: c.req.Limit, Decision: v.decisions[i]})
	}
}

// serveReset answers POST /v1/reset.
func (h *handler) serveReset(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := &k.decoder
	*d = decoder{scanner: scanner{data: k.body, in: single}, limits: h.limits, checks: d.checks[:0]}
	key, err := d.resetKey()
	if err != nil {
		return err
	}
	if err := h.limiter.Reset(r.Context(), key); err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, []byte("{\"reset\":true}\n"))
	return nil
}

// serveStatus answers GET /v1/status.
func (h *handler) serveStatus(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		return fmt.Errorf("%w: %s %s; expected GET", transport.ErrMethod, clipText(r.Method), r.URL.Path)
	}
	b, err := json.Marshal(h.limiter.Status())
	if err != nil {
		return fmt.Errorf("status: %w", err)
	}
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, http.StatusOK, append(b, '\n'))
	return nil
}

// writeJSON answers with body.
func writeJSON(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	h["Content-Type"] = []string{"application/json"}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	w.WriteHeader(status)
	_, _ = w.Write(body) // an error means that the client is gone
}
