package callers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/port/presence"
)

const (
	maxChangeRequest = 8 << 20          // bytes
	requestTimeout   = 30 * time.Second // per query or change
)

// queryHandler serves a GET with query. It rejects unknown parameters, and repeated ones other than "for".
func queryHandler[A any](s router, query func(*http.Request, url.Values) (A, error), known ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q, err := readQuery(r, known)
		if err != nil {
			s.respond(w, r, nil, err)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		a, err := query(r.WithContext(ctx), q)
		s.respond(w, r, a, err)
	}
}

// changeHandler serves a JSON POST with change.
func changeHandler[Q, A any](s router, change func(ctx context.Context, who string, q Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q Q
		if err := readChange(w, r, &q); err != nil {
			s.respond(w, r, nil, err)
			return
		}
		sender := s.senderOf(r)
		if !sender.Changes { // the token was removed while the body arrived
			s.respond(w, r, nil, fmt.Errorf("%w: %s", failure.ErrForbidden, sender.WhyNot))
			return
		}
		// a disconnect stops only the steps that could undo a later change
		ctx, cancel := context.WithTimeout(protocol.OutliveCaller(presence.OfHTTP(r)), requestTimeout)
		defer cancel()
		a, err := change(ctx, sender.Name, q) //nolint:contextcheck // OfHTTP derives it from r
		s.respond(w, r, a, err)
	}
}

func (s router) respond(w http.ResponseWriter, r *http.Request, a any, err error) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		_ = json.NewEncoder(w).Encode(a) // the client disconnected
	case WriteProblem(w, r, err):
		s.onFault(r, err)
	}
}

func readQuery(r *http.Request, known []string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("%w: query: %w", failure.ErrRequest, err)
	}
	for _, name := range slices.Sorted(maps.Keys(q)) {
		switch {
		case len(known) == 0:
			return nil, fmt.Errorf("%w: unknown parameter %q: this endpoint takes no parameters", failure.ErrRequest, strict.Clip(name))
		case !slices.Contains(known, name):
			return nil, fmt.Errorf("%w: unknown parameter %q, expected %s",
				failure.ErrRequest, strict.Clip(name), strings.Join(known, " or "))
		case len(q[name]) > 1 && name != "for":
			return nil, fmt.Errorf("%w: parameter %s may appear only once", failure.ErrRequest, name)
		}
	}
	return q, nil
}

// pageSize returns the "most" parameter, or 0.
func pageSize(q url.Values) (int, error) {
	text := q.Get("most")
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > MaxPage {
		return 0, fmt.Errorf("%w: most is %q, expected a whole number from 1 to %d",
			failure.ErrRequest, strict.Clip(text), MaxPage)
	}
	return n, nil
}

// readChange requires a JSON Content-Type, which forms cannot send and cross-origin scripts must
// preflight. That protects browsers that send neither Origin nor Sec-Fetch-Site.
func readChange(w http.ResponseWriter, r *http.Request, q any) error {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return fmt.Errorf("%w: Content-Type must be application/json", failure.ErrMediaType)
	}
	if _, err := readQuery(r, nil); err != nil {
		return err
	}
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxChangeRequest))
	in.DisallowUnknownFields()
	if err := in.Decode(q); err != nil {
		return bodyError(err)
	}
	if _, err := in.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: unexpected data after the JSON object", failure.ErrRequest)
	}
	return nil
}

func bodyError(err error) error {
	var (
		large   *http.MaxBytesError
		typeErr *json.UnmarshalTypeError
	)
	switch {
	case errors.Is(err, ErrRequest):
		return err
	case errors.As(err, &large):
		return fmt.Errorf("%w: expected at most %d bytes", failure.ErrTooLarge, large.Limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return failure.ErrSlow
	case errors.As(err, &typeErr) && typeErr.Type.String() == "string":
		return fmt.Errorf("%w: %s is a JSON %s, expected a string", failure.ErrRequest, strict.Clip(typeErr.Field), typeErr.Value)
	case errors.As(err, &typeErr) && typeErr.Field != "":
		return fmt.Errorf("%w: %s cannot be a JSON %s", failure.ErrRequest, strict.Clip(typeErr.Field), strict.Clip(typeErr.Value))
	case typeErr != nil, errors.Is(err, io.EOF):
		return fmt.Errorf("%w: the body must be a JSON object", failure.ErrRequest)
	}
	return fmt.Errorf("%w: body: %s", failure.ErrRequest, strict.Clip(strings.TrimPrefix(err.Error(), "json: ")))
}
