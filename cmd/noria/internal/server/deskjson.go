package server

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

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/door"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/callers"
)

const (
	maxChangeRequest = 8 << 20          // bytes of a request that changes limits or API keys
	deskWait         = 30 * time.Second // time limit of a question about callers, and of a change
)

// answerQuery returns a handler that answers a GET with the result of ask. It refuses parameters that are not among the known ones,
// and repeated ones other than "for".
func answerQuery[A any](s *Server, ask func(*http.Request, url.Values) (A, error), known ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q, err := readQuery(r, known)
		if err != nil {
			s.answerDesk(w, r, nil, err)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), deskWait)
		defer cancel()
		a, err := ask(r.WithContext(ctx), q)
		s.answerDesk(w, r, a, err)
	}
}

// answerChange returns a handler that answers a POST with the result of change, which gets the sender's name and the request's
// JSON. Its route needs the access door.Changer.
func answerChange[Q, A any](s *Server, change func(ctx context.Context, who string, q Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q Q
		if err := readChange(w, r, &q); err != nil {
			s.answerDesk(w, r, nil, err)
			return
		}
		who := door.SenderName(r)
		if !s.Locks.Admin.MayChange(r) { // the token was removed while the body arrived
			s.answerDesk(w, r, nil, fmt.Errorf("%w: %s", transport.ErrForbidden, s.Locks.Admin.WhyNot(r)))
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), deskWait) // a client that disconnects leaves no half change
		defer cancel()
		a, err := change(ctx, who, q)
		s.answerDesk(w, r, a, err)
	}
}

// answerDesk answers r with err, or with a if err is nil.
func (s *Server) answerDesk(w http.ResponseWriter, r *http.Request, a any, err error) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch {
	case err == nil:
		writeAnswer(w, http.StatusOK, a)
	case callers.WriteProblem(w, r, err):
		s.log.Error("admin request failed", "node", s.Settings.Name, "path", r.URL.Path, "err", err)
	}
}

// readQuery returns the parameters of r.
func readQuery(r *http.Request, known []string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("%w: query: %w", transport.ErrRequest, err)
	}
	for _, name := range slices.Sorted(maps.Keys(q)) {
		switch {
		case len(known) == 0:
			return nil, fmt.Errorf("%w: unknown parameter %q: this endpoint takes no parameters", transport.ErrRequest, strict.Clip(name))
		case !slices.Contains(known, name):
			return nil, fmt.Errorf("%w: unknown parameter %q, expected %s", transport.ErrRequest, strict.Clip(name), strings.Join(known, " or "))
		case len(q[name]) > 1 && name != "for":
			return nil, fmt.Errorf("%w: parameter %s may appear only once", transport.ErrRequest, name)
		}
	}
	return q, nil
}

// pageSize returns the parameter "most" of q, or 0 if q has none.
func pageSize(q url.Values) (int, error) {
	text := q.Get("most")
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > callers.MaxPage {
		return 0, fmt.Errorf("%w: most is %q, expected a whole number from 1 to %d", transport.ErrRequest, strict.Clip(text), callers.MaxPage)
	}
	return n, nil
}

// readChange decodes the body of r into q. It insists on the media type of JSON, which no form can send, and no script of another
// site without the node's consent. That protects browsers that send neither Origin nor Sec-Fetch-Site.
func readChange(w http.ResponseWriter, r *http.Request, q any) error {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return fmt.Errorf("%w: Content-Type must be application/json", transport.ErrMediaType)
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
		return fmt.Errorf("%w: unexpected data after the JSON object", transport.ErrRequest)
	}
	return nil
}

// bodyError returns the error for a body that could not be decoded because of err.
func bodyError(err error) error {
	var (
		large *http.MaxBytesError
		wrong *json.UnmarshalTypeError
	)
	switch {
	case errors.Is(err, callers.ErrRequest):
		return err
	case errors.As(err, &large):
		return fmt.Errorf("%w: expected at most %d bytes", transport.ErrTooLarge, large.Limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return transport.ErrSlow
	case errors.As(err, &wrong) && wrong.Type.String() == "string":
		return fmt.Errorf("%w: %s is a JSON %s, expected a string", transport.ErrRequest, strict.Clip(wrong.Field), wrong.Value)
	case errors.As(err, &wrong) && wrong.Field != "":
		return fmt.Errorf("%w: %s cannot be a JSON %s", transport.ErrRequest, strict.Clip(wrong.Field), strict.Clip(wrong.Value))
	case wrong != nil, errors.Is(err, io.EOF):
		return fmt.Errorf("%w: the body must be a JSON object", transport.ErrRequest)
	}
	return fmt.Errorf("%w: body: %s", transport.ErrRequest, strict.Clip(strings.TrimPrefix(err.Error(), "json: ")))
}
