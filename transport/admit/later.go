package admit

import (
	"context"
	"net/http"

	"github.com/noriahq/noria/transport/internal/verdict"
)

// LimitsOfCall returns the limits that would apply if q were a POST that names the given model. It does not change q. It is for usage
// that passes in the answer to another request than the one that caused it.
func (q *Request) LimitsOfCall(ctx context.Context, model string) []verdict.Limit {
	call := Request{Attributes: q.Attributes, version: q.version, route: q.route, unknown: q.unknown}
	call.Attributes.Method, call.Attributes.Model = http.MethodPost, model
	if call.Resolve(ctx) != nil {
		return nil
	}
	return call.Verdict.Limits
}
