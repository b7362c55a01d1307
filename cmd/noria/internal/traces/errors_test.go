package traces

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A collector may quote the credentials that it rejects.
func TestErrorsOmitCollectorResponse(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{
			errors.New("failed to send metrics to http://c/v1/metrics: 401 Unauthorized (body: bad token abc)"),
			"failed to send metrics to http://c/v1/metrics: 401 Unauthorized",
		},
		{
			fmt.Errorf("traces export: %w", status.Error(codes.Unauthenticated, "bad token abc")),
			"traces export: rpc error: code = Unauthenticated",
		},
		{status.Error(codes.Unavailable, "connection refused"), "rpc error: code = Unavailable desc = connection refused"},
		{errors.New("connection refused"), "connection refused"},
	} {
		if got := withoutResponse(c.err); got != c.want {
			t.Errorf("%v is logged as %q, want %q", c.err, got, c.want)
		}
	}
}
