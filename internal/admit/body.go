package admit

import (
	"bytes"
	"io"
	"net/http"
	"slices"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// Verdict.Unknown is a rejection that no limit caused, such as bad credentials or an invalid body.

// ReadBody sets q.Attributes.Body, if the caller is known and a limit uses a field of the body. It
// replaces r.Body by a reader with the same content. The error is that of reading; Resolve then
// rejects the request if it needs a field.
func (q *Request) ReadBody(r *http.Request) (err error) {
	readsBody := func(other policy.Reading) bool { return q.route.Kind == policy.HTTP && other.Route.ReadsBody() }
	if !q.route.readsBody && !slices.ContainsFunc(q.Attributes.Others, readsBody) || q.unknown != nil {
		return nil //nolint:nilerr // Resolve reports an unknown caller
	}
	var content io.Reader
	if r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0 {
		content = r.Body
	}
	var consumed []byte
	if q.Attributes.Body, consumed, err = q.route.ReadBody(&q.Attributes, content); len(consumed) > 0 {
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(consumed), r.Body), r.Body}
	}
	return err
}

// rejectBody makes q.Verdict the rejection of a request whose body has the error err, and returns that.
func (q *Request) rejectBody(err *policy.BodyError) error {
	switch status := err.Status(); status {
	case http.StatusRequestEntityTooLarge:
		q.Verdict.Unknown = problem.New("too-large", status, "Content too large", err.Error())
	case http.StatusUnsupportedMediaType:
		q.Verdict.Unknown = problem.New("encoding", status, "Unsupported media type", err.Error())
	default:
		q.Verdict.Unknown = problem.BadRequest(err.Error())
	}
	q.addAddressLimits(invalidBody)
	return err
}
