package transport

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

// overloaded is the Failure of ErrOverloaded.
func overloaded() Failure {
	f := newFailure(codes.ResourceExhausted, http.StatusServiceUnavailable, "overloaded", "Node overloaded")
	f.RetryAfter = retrySoon
	return f
}

// Overloaded returns an error that wraps ErrOverloaded and has its gRPC status: RESOURCE_EXHAUSTED with the reason
// ReasonOverloaded and a RetryInfo of 0.5 to 1.5 s. The delay varies so that clients do not all come back at once.
func Overloaded() error { return refusals[rand.IntN(len(refusals))] }

// refusals are the errors that Overloaded returns. They are made in advance, because an overloaded node has no time
// to make them.
var refusals = func() (all [8]error) { //nolint:gochecknoglobals // never changed
	for i := range all {
		s := status.New(codes.ResourceExhausted, overloadedDetail)
		more, err := s.WithDetails(
			&errdetails.ErrorInfo{Reason: ReasonOverloaded, Domain: Domain},
			&errdetails.RetryInfo{RetryDelay: durationpb.New(retrySoon/2 + retrySoon*time.Duration(i)/time.Duration(len(all)-1))})
		if err == nil { // there is an error if a detail cannot be encoded
			s = more
		}
		all[i] = &refusal{s}
	}
	return all
}()

// overloadedDetail is the message of ErrOverloaded to callers.
const overloadedDetail = "overloaded: the node is shedding load; no tokens were consumed, retry shortly"

// A refusal is a status that wraps ErrOverloaded.
type refusal struct{ status *status.Status }

func (r *refusal) Error() string              { return r.status.Err().Error() }
func (r *refusal) GRPCStatus() *status.Status { return r.status }
func (r *refusal) Unwrap() error              { return ErrOverloaded }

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
