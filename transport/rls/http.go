package rls

import (
	"fmt"
	"io"
	"net/http"
	"strconv"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/transport/api"
)

// Path is the Service's path on the HTTP API.
const Path = "/json"

// ServeHTTP serves RateLimitRequest and RateLimitResponse as JSON over POST. The status is 200 or
// 429, with the headers of problem.WriteHeaders. Errors are RFC 9457 problems.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := s.servePost(w, r); err != nil {
		s.logInternalError(r.Context(), err)
		api.WriteProblem(w, r, err)
	}
}

// servePost responds unless it returns an error.
func (s *Service) servePost(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost && r.ContentLength == 0 { // Envoy's ratelimit service reads the body of any method
		w.Header().Set("Allow", http.MethodPost)
		return s.countError("bad-method", fmt.Errorf("%w: expected POST %s", failure.ErrMethod, Path))
	}
	m, err := s.readJSON(w, r)
	if err != nil {
		return err
	}
	q, err := s.evaluate(r.Context(), m, r.Header.Get(CostsHeader))
	if err != nil {
		return err
	}
	body, err := protojson.Marshal(q.response(m, &s.headers))
	if err != nil {
		return fmt.Errorf("response: %w", err)
	}
	h := w.Header()
	q.writeHeaders(h)
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if q.denied() {
		w.WriteHeader(http.StatusTooManyRequests)
	} else {
		w.WriteHeader(http.StatusOK)
	}
	_, _ = w.Write(body) // the client disconnected
	return nil
}

// readJSON ignores Content-Type, because curl -d sends a form type.
func (s *Service) readJSON(w http.ResponseWriter, r *http.Request) (*ratelimitpb.RateLimitRequest, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, api.MaxBody))
	if err != nil {
		return nil, s.countError("bad-body", api.BodyError(err, len(body)))
	}
	m := &ratelimitpb.RateLimitRequest{}
	if err := protojson.Unmarshal(escapeBytes(body), m); err != nil {
		s.meter.CountUnchecked("unreadable", errUnreadable)
		return nil, fmt.Errorf("%w: expected a RateLimitRequest in JSON: %w", failure.ErrRequest, err)
	}
	return m, nil
}

// Health checks that were configured for Envoy's ratelimit service use these names.
const (
	HealthPath = "/healthcheck" // by HTTP
	HealthName = "ratelimit"    // the service in grpc.health.v1
)

// Health returns the HealthPath handler: 200 while ready, else 500, like Envoy's service. ready
// must turn false as soon as shutdown begins.
func Health(ready func() bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		text := "OK"
		if !ready() {
			text = "not ready"
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, text) // the client disconnected
	})
}
