package failure

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

func overloaded() Failure {
	f := newFailure(codes.ResourceExhausted, http.StatusServiceUnavailable, "overloaded", "Node overloaded")
	f.RetryAfter = transientRetry
	return f
}

// Overloaded returns an error that wraps ErrOverloaded. Its gRPC status is RESOURCE_EXHAUSTED with
// ReasonOverloaded and a jittered RetryInfo of 0.5 to 1.5 s.
func Overloaded() error { return overloadErrors[rand.IntN(len(overloadErrors))] }

// overloadErrors are precomputed to keep load shedding cheap.
var overloadErrors = func() (all [8]error) { //nolint:gochecknoglobals // never changed
	for i := range all {
		s := status.New(codes.ResourceExhausted, overloadedDetail)
		more, err := s.WithDetails(
			&errdetails.ErrorInfo{Reason: ReasonOverloaded, Domain: Domain},
			&errdetails.RetryInfo{RetryDelay: durationpb.New(transientRetry/2 + transientRetry*time.Duration(i)/time.Duration(len(all)-1))})
		if err == nil {
			s = more
		}
		all[i] = &overloadError{s}
	}
	return all
}()

const overloadedDetail = "overloaded: the node is shedding load; no tokens were consumed, retry shortly"

type overloadError struct{ status *status.Status }

func (r *overloadError) Error() string              { return r.status.Err().Error() }
func (r *overloadError) GRPCStatus() *status.Status { return r.status }
func (r *overloadError) Unwrap() error              { return ErrOverloaded }

// IsOverloaded reports whether err is ErrOverloaded, or the status that another node sends for it.
func IsOverloaded(err error) bool {
	if errors.Is(err, ErrOverloaded) {
		return true
	}
	s, is := status.FromError(err)
	if !is || s.Code() != codes.ResourceExhausted {
		return false
	}
	for _, d := range s.Details() {
		if info, is := d.(*errdetails.ErrorInfo); is && info.GetReason() == ReasonOverloaded && info.GetDomain() == Domain {
			return true
		}
	}
	return false
}
