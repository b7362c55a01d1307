// Package failure maps Noria's errors to gRPC codes, HTTP statuses and problem types.
package failure

import (
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/protocol"
)

// Errors for requests that never reach a limiter.
var (
	ErrRequest   = errors.New("bad request")        // syntax error, or an unknown or missing field
	ErrTooLarge  = errors.New("request too large")  // too many bytes or checks
	ErrSlow      = errors.New("request too slow")   // the body did not arrive in time
	ErrMediaType = errors.New("bad media type")     // the Content-Type is not JSON
	ErrMethod    = errors.New("method not allowed") // wrong HTTP method for the path
	ErrNotFound  = errors.New("no such path")

	ErrUnauthenticated = errors.New("not authenticated") // no token or client certificate, or an unknown one

	ErrForbidden = errors.New("not allowed") // the caller lacks permission, as with a read-only token

	ErrForeignPage = errors.New("cross-site request") // sent by a browser for another site's page

	ErrUnsupported = errors.New("not supported") // the protocol has the operation, this node does not

	// ErrOverloaded means that the node shed the request. No tokens were consumed.
	ErrOverloaded = errors.New("overloaded")

	// ErrUndecided means that the key's holder did not respond in time, so the caller may be within
	// its limit. It represents bucket.Decision.Undecided in protocols that can only admit, deny or
	// fail.
	ErrUndecided = errors.New("undecided: the node that owns the key did not respond in time")
)

// An overloaded node returns RESOURCE_EXHAUSTED with a RetryInfo, and an ErrorInfo with this reason
// and domain. They distinguish overload from a denial.
const (
	ReasonOverloaded = "OVERLOADED"
	Domain           = "noria"
)

// A Failure describes an error to a caller.
type Failure struct {
	// Code is the gRPC status code.
	Code codes.Code

	// Status is the HTTP status code.
	Status int

	// Type is the RFC 9457 problem type, a URN.
	Type string

	// Title is the fixed, human-readable summary of the Type.
	Title string

	// RetryAfter is the wait before a retry, or 0 if retrying does not help.
	RetryAfter time.Duration

	// Detail describes the error and the expected input. For unknown errors, whose text is not
	// meant for callers, it refers to the node's log.
	Detail string
}

// statusClosedRequest is nginx's status for a request whose client went away. It appears only in logs.
const statusClosedRequest = 499

// transientRetry is the retry delay for a node that is starting, stopping or partitioned.
const transientRetry = time.Second

// failureTable maps errors to Failures. The first matching row wins.
func failureTable() []failureRow {
	return []failureRow{
		{bucket.ErrLimit, badInput("bad-limit", "Invalid limit")},
		{bucket.ErrKey, badInput("bad-key", "Invalid key")},
		{bucket.ErrCost, badInput("bad-cost", "Invalid cost")},
		{bucket.ErrID, badInput("bad-id", "Invalid request ID")},
		{bucket.ErrReserve, badInput("bad-reservation", "Invalid reservation")},
		{bucket.ErrConflict, badInput("conflict", "Conflicting checks")},
		{store.ErrMoved, unavailable("moved", "Bucket is moving to another node")},
		{bucket.ErrBansFull, unavailable("bans-full", "Limit is at its ban capacity")},
		{bucket.ErrFull, unavailable("full", "Node is at its bucket or reservation capacity")},

		{ErrTooLarge, newFailure(codes.ResourceExhausted, http.StatusRequestEntityTooLarge, "too-large", "Content too large")},
		{ErrSlow, newFailure(codes.DeadlineExceeded, http.StatusRequestTimeout, "slow-request", "Request timeout")},
		{ErrMediaType, newFailure(codes.InvalidArgument, http.StatusUnsupportedMediaType, "bad-media-type", "Unsupported media type")},
		{ErrMethod, newFailure(codes.Unimplemented, http.StatusMethodNotAllowed, "bad-method", "Method not allowed")},
		{ErrNotFound, newFailure(codes.NotFound, http.StatusNotFound, "no-such-path", "Not found")},
		{ErrUnauthenticated, newFailure(codes.Unauthenticated, http.StatusUnauthorized, "unauthenticated", "Authentication required")},
		{ErrForbidden, newFailure(codes.PermissionDenied, http.StatusForbidden, "not-allowed", "Permission denied")},
		{ErrForeignPage, newFailure(codes.PermissionDenied, http.StatusForbidden, "foreign-page", "Cross-site request rejected")},
		{ErrUnsupported, newFailure(codes.Unimplemented, http.StatusNotImplemented, "unsupported", "Operation not supported")},
		{ErrOverloaded, overloaded()},
		{ErrUndecided, unavailable("undecided", "Rate limit check unavailable")},
		{ErrRequest, badInput("bad-request", "Bad request")},

		{protocol.ErrNotReady, unavailable("not-ready", "Node not ready")},
		{protocol.ErrPanicked, unavailable("closed", "Node is shutting down")},
		{protocol.ErrClosed, unavailable("closed", "Node is shutting down")},
		{protocol.ErrPeerLost, unavailable("peer-lost", "Key holder unreachable")},
		{protocol.ErrPeerSilent, unavailable("peer-lost", "Key holder unreachable")},
		{protocol.ErrPeerBusy, unavailable("peer-lost", "Key holder unreachable")},
		{protocol.ErrPeerRefused, unavailable("peer-lost", "Key holder unreachable")},
		{protocol.ErrPeerShutdown, unavailable("closed", "Node is shutting down")},
		{protocol.ErrNoSeed, unavailable("not-ready", "Node not ready")},
		{protocol.ErrNameTaken, newFailure(codes.AlreadyExists, http.StatusConflict, "name-taken", "Name already in use")},
		{
			protocol.ErrMismatch,
			newFailure(codes.FailedPrecondition, http.StatusConflict, "mismatch", "Node is incompatible with this cluster"),
		},
		{protocol.ErrConfig, badInput("bad-configuration", "Invalid configuration")},
		{protocol.ErrStateDir, badInput("bad-configuration", "Invalid configuration")},
		{protocol.ErrNotLent, newFailure(codes.FailedPrecondition, http.StatusConflict, "not-lent", "Lease not granted")},
		{protocol.ErrInvalidRequest, newFailure(codes.Internal, http.StatusInternalServerError, "internal", "Internal error")},
		{protocol.ErrAlive, newFailure(codes.FailedPrecondition, http.StatusConflict, "member-alive", "Member is alive")},
		{protocol.ErrNotMissing, newFailure(codes.NotFound, http.StatusNotFound, "not-missing", "Member is not missing")},
		{protocol.ErrUnsure, newFailure(codes.FailedPrecondition, http.StatusConflict, "may-be-alive", "Member may be alive")},
		{protocol.ErrBucketsLost, newFailure(codes.Internal, http.StatusInternalServerError, "internal", "Internal error")},
		{protocol.ErrNotSaved, newFailure(codes.Internal, http.StatusInternalServerError, "internal", "Internal error")},

		{protocol.ErrTooLate, newFailure(codes.DeadlineExceeded, http.StatusGatewayTimeout, "too-late", "Wait would exceed the deadline")},
		{context.DeadlineExceeded, newFailure(codes.DeadlineExceeded, http.StatusGatewayTimeout, "deadline", "Deadline exceeded")},
		{context.Canceled, newFailure(codes.Canceled, statusClosedRequest, "canceled", "Client closed the request")},
	}
}

type failureRow struct {
	err     error
	failure Failure
}

func newFailure(code codes.Code, httpStatus int, kind, title string) Failure {
	return Failure{Code: code, Status: httpStatus, Type: "urn:noria:problem:" + kind, Title: title}
}

func badInput(kind, title string) Failure {
	return newFailure(codes.InvalidArgument, http.StatusBadRequest, kind, title)
}

func unavailable(kind, title string) Failure {
	f := newFailure(codes.Unavailable, http.StatusServiceUnavailable, kind, title)
	f.RetryAfter = transientRetry
	return f
}

// Of returns the Failure of err, which is not nil. A Failure with Code Internal is this node's fault and worth
// a log line.
func Of(err error) Failure {
	failure := newFailure(codes.Internal, http.StatusInternalServerError, "internal", "Internal error")
	for _, r := range failureTable() {
		if errors.Is(err, r.err) {
			failure = r.failure
			break
		}
	}
	if failure.Code == codes.Internal {
		failure.Detail = "see the node's log for details"
	} else {
		failure.Detail = err.Error()
	}
	return failure
}

// GRPC returns err as a gRPC status error, and nil for nil. An error that has a status already keeps it.
func GRPC(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	if errors.Is(err, ErrOverloaded) {
		return Overloaded()
	}
	failure := Of(err)
	return status.Error(failure.Code, failure.Detail)
}
