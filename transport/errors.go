// Package transport defines what an error means to a caller: its gRPC code, its HTTP status and its problem type.
package transport

import (
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
)

// Errors of requests that do not get as far as a limiter.
var (
	ErrRequest   = errors.New("bad request")        // syntax error, or an unknown or missing field
	ErrTooLarge  = errors.New("request too large")  // more bytes or checks than the API takes
	ErrSlow      = errors.New("request too slow")   // the body did not arrive in time
	ErrMediaType = errors.New("bad media type")     // the Content-Type is not JSON
	ErrMethod    = errors.New("method not allowed") // wrong HTTP method for the path
	ErrNotFound  = errors.New("no such path")

	ErrUnauthenticated = errors.New("not authenticated") // no token or client certificate, or an unknown one

	ErrForbidden = errors.New("not allowed") // the caller may not do this, such as with a token for reading only

	ErrForeignPage = errors.New("asked by another site") // a browser sent it for a page of another site

	ErrUnsupported = errors.New("not supported") // the protocol has the operation, this node does not

	// ErrOverloaded means that the node is too busy to look at a request. Nothing was taken.
	ErrOverloaded = errors.New("overloaded")

	// ErrUndecided stands for a decision that is bucket.Decision.Undecided, where a protocol can only admit, deny or fail.
	ErrUndecided = errors.New("undecided: the holder of the limit did not answer in time")
)

// An overloaded node answers with the status RESOURCE_EXHAUSTED and two details: a RetryInfo, and an ErrorInfo with
// this reason and domain. They distinguish it from a limit that denied.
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

	// Type names the kind of problem: the "type" of an RFC 9457 problem, a URN.
	Type string

	// Title describes the Type for people. All problems of one Type have the same Title.
	Title string

	// RetryAfter is how long a caller should wait before it asks again, 0 if asking again does not help.
	RetryAfter time.Duration

	// Detail describes the error, and the right form of the input. For errors that are not in the table it only
	// refers to the node's log, because their text was not written for callers.
	Detail string
}

// statusClosedRequest is nginx's status for a request whose client went away. It appears only in logs.
const statusClosedRequest = 499

// retrySoon is when a caller should come back to a node that is starting, stopping or cut off.
const retrySoon = time.Second

// failureTable returns the Failure of each error that a caller may see. If an error wraps several of them, the first
// row counts.
func failureTable() []failureRow {
	return []failureRow{
		{bucket.ErrLimit, badInput("bad-limit", "The limit is not valid")},
		{bucket.ErrKey, badInput("bad-key", "The key is not valid")},
		{bucket.ErrCost, badInput("bad-cost", "The cost is not valid")},
		{bucket.ErrID, badInput("bad-id", "The request id is not valid")},
		{bucket.ErrReserve, badInput("bad-reservation", "The reservation is not valid")},
		{bucket.ErrConflict, badInput("conflict", "Two checks contradict each other")},
		{bucket.ErrMoved, unavailable("moved", "The bucket is moving to another node")},
		{bucket.ErrFull, unavailable("full", "The node has no room for another bucket or reservation")},

		{ErrTooLarge, newFailure(codes.ResourceExhausted, http.StatusRequestEntityTooLarge, "too-large", "The request is too large")},
		{ErrSlow, newFailure(codes.DeadlineExceeded, http.StatusRequestTimeout, "slow-request", "The request takes too long")},
		{ErrMediaType, newFailure(codes.InvalidArgument, http.StatusUnsupportedMediaType, "bad-media-type", "The body is not JSON")},
		{ErrMethod, newFailure(codes.Unimplemented, http.StatusMethodNotAllowed, "bad-method", "The path does not know this method")},
		{ErrNotFound, newFailure(codes.NotFound, http.StatusNotFound, "no-such-path", "There is nothing here")},
		{ErrUnauthenticated, newFailure(codes.Unauthenticated, http.StatusUnauthorized, "unauthenticated", "The caller has not said who it is")},
		{ErrForbidden, newFailure(codes.PermissionDenied, http.StatusForbidden, "not-allowed", "The caller may not do this")},
		{ErrForeignPage, newFailure(codes.PermissionDenied, http.StatusForbidden, "foreign-page", "A page of another site asks")},
		{ErrUnsupported, newFailure(codes.Unimplemented, http.StatusNotImplemented, "unsupported", "The node does not do this")},
		{ErrOverloaded, overloaded()},
		{ErrUndecided, unavailable("undecided", "The limit cannot be decided on")},
		{ErrRequest, badInput("bad-request", "The request is not valid")},

		{cluster.ErrNotReady, unavailable("not-ready", "The node has not joined yet")},
		{cluster.ErrPanicked, unavailable("closed", "The node is stopping")},
		{cluster.ErrClosed, unavailable("closed", "The node is stopping")},
		{cluster.ErrPeerLost, unavailable("peer-lost", "The holder of the key cannot be reached")},
		{cluster.ErrPeerSilent, unavailable("peer-lost", "The holder of the key cannot be reached")},
		{cluster.ErrPeerBusy, unavailable("peer-lost", "The holder of the key cannot be reached")},
		{cluster.ErrPeerRefused, unavailable("peer-lost", "The holder of the key cannot be reached")},
		{cluster.ErrPeerShutdown, unavailable("closed", "The node is stopping")},
		{cluster.ErrNoSeed, unavailable("not-ready", "The node has not joined yet")},
		{cluster.ErrNameTaken, newFailure(codes.AlreadyExists, http.StatusConflict, "name-taken", "The name is taken")},
		{cluster.ErrMismatch, newFailure(codes.FailedPrecondition, http.StatusConflict, "mismatch", "The node does not fit this cluster")},
		{cluster.ErrConfig, badInput("bad-configuration", "The configuration is not valid")},
		{cluster.ErrNotLent, newFailure(codes.FailedPrecondition, http.StatusConflict, "not-lent", "The holder of the key does not lend")},
		{cluster.ErrOld, unavailable("old-holder", "The holder of the key runs an older version")},
		{cluster.ErrAskInvalid, newFailure(codes.Internal, http.StatusInternalServerError, "internal", "The node has a fault")},
		{cluster.ErrAlive, newFailure(codes.FailedPrecondition, http.StatusConflict, "member-alive", "The member is alive")},
		{cluster.ErrNotMissing, newFailure(codes.NotFound, http.StatusNotFound, "not-missing", "No such member is missing")},
		{cluster.ErrUnsure, newFailure(codes.FailedPrecondition, http.StatusConflict, "may-be-alive", "The member may be alive")},
		{cluster.ErrOlderMembers, newFailure(codes.FailedPrecondition, http.StatusConflict, "older-members", "A member runs an earlier release")},
		{cluster.ErrNotSaved, newFailure(codes.Internal, http.StatusInternalServerError, "internal", "The node has a fault")},

		{cluster.ErrTooLate, newFailure(codes.DeadlineExceeded, http.StatusGatewayTimeout, "too-late", "The deadline is before the tokens are there")},
		{context.DeadlineExceeded, newFailure(codes.DeadlineExceeded, http.StatusGatewayTimeout, "deadline", "The deadline passed")},
		{context.Canceled, newFailure(codes.Canceled, statusClosedRequest, "canceled", "The caller went away")},
	}
}

// A failureRow assigns a Failure to the errors that wrap err.
type failureRow struct {
	err     error
	failure Failure
}

// newFailure returns a Failure that a retry does not fix.
func newFailure(code codes.Code, httpStatus int, kind, title string) Failure {
	return Failure{Code: code, Status: httpStatus, Type: "urn:noria:problem:" + kind, Title: title}
}

// badInput returns a Failure that the caller has to fix.
func badInput(kind, title string) Failure {
	return newFailure(codes.InvalidArgument, http.StatusBadRequest, kind, title)
}

// unavailable returns a temporary Failure.
func unavailable(kind, title string) Failure {
	f := newFailure(codes.Unavailable, http.StatusServiceUnavailable, kind, title)
	f.RetryAfter = retrySoon
	return f
}

// FailureOf returns the Failure of err, which is not nil. A Failure with Code Internal is this node's fault and worth
// a log line.
func FailureOf(err error) Failure {
	told := newFailure(codes.Internal, http.StatusInternalServerError, "internal", "The node has a fault")
	for _, r := range failureTable() {
		if errors.Is(err, r.err) {
			told = r.failure
			break
		}
	}
	if told.Code == codes.Internal {
		told.Detail = "the node's log says more"
	} else {
		told.Detail = err.Error()
	}
	return told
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
	told := FailureOf(err)
	return status.Error(told.Code, told.Detail)
}
