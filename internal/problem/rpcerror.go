package problem

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/noriahq/noria/bucket"
)

// This file writes rejections as gRPC, gRPC-Web and Connect errors. Clients of those protocols
// cannot read a problem document, and would take a 429 for an unavailable server.

// WriteRPC responds with p if r is a remote procedure call, and reports whether it did.
func WriteRPC(w http.ResponseWriter, r *http.Request, p *Problem) bool {
	switch {
	case IsGRPC(r):
		writeGRPC(w, r, p)
	case isPostOf(r, "application/connect"):
		writeConnectStream(w, r, p)
	case isConnectUnary(r):
		writeConnectUnary(w, p)
	default:
		return false
	}
	return true
}

// IsGRPC reports whether r is a gRPC or gRPC-Web call.
func IsGRPC(r *http.Request) bool { return isPostOf(r, "application/grpc") }

// IsNativeGRPC is IsGRPC without gRPC-Web.
func IsNativeGRPC(r *http.Request) bool { return IsGRPC(r) && !isPostOf(r, "application/grpc-web") }

// isPostOf reports whether r is a POST whose Content-Type is base or a variant, such as base+proto.
//
// These protocols use no other method, and have their errors in a 200. Any client can set the
// header on a GET, whose 200 a cache would store and a proxy's forward auth would take for consent.
func isPostOf(r *http.Request, base string) bool {
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), base)
	return ok && r.Method == http.MethodPost && (rest == "" || strings.ContainsAny(rest[:1], "+-; "))
}

// GRPCStatus returns p as a gRPC status with the given message. It has a QuotaFailure if a limit denied
// the call, and a RetryInfo if waiting helps.
func GRPCStatus(p *Problem, message string) *status.Status {
	s := status.New(codeOf(p.Status), message)
	var details []protoadapt.MessageV1
	if p.DeniedBy != "" {
		details = append(details,
			&errdetails.QuotaFailure{Violations: []*errdetails.QuotaFailure_Violation{{Subject: p.DeniedBy, Description: p.Limit}}})
	}
	if p.After > 0 && p.After != bucket.Never {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(p.After)})
	}
	if detailed, err := s.WithDetails(details...); err == nil { // fails if a name is not UTF-8
		return detailed
	}
	return s
}

func codeOf(httpStatus int) codes.Code {
	switch httpStatus {
	case http.StatusTooManyRequests, http.StatusRequestEntityTooLarge, http.StatusRequestHeaderFieldsTooLarge:
		return codes.ResourceExhausted
	case http.StatusUnauthorized:
		return codes.Unauthenticated
	case http.StatusForbidden:
		return codes.PermissionDenied
	case http.StatusNotFound:
		return codes.Unimplemented
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return codes.DeadlineExceeded
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return codes.Unavailable
	}
	if httpStatus >= http.StatusInternalServerError {
		return codes.Internal
	}
	return codes.InvalidArgument
}

// writeGRPC writes a trailers-only response.
func writeGRPC(w http.ResponseWriter, r *http.Request, p *Problem) {
	w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
	SetGRPCStatus(w.Header(), p)
	w.WriteHeader(http.StatusOK)
}

// SetGRPCStatus adds p to the trailers h. A pushback of -1 tells clients not to retry.
func SetGRPCStatus(h http.Header, p *Problem) {
	s := GRPCStatus(p, p.Message()).Proto()
	h.Set("Grpc-Status", strconv.Itoa(int(s.GetCode())))
	h.Set("Grpc-Message", percentEncode(s.GetMessage()))
	if encoded, err := proto.Marshal(s); err == nil && len(s.GetDetails()) > 0 {
		h.Set("Grpc-Status-Details-Bin", base64.RawStdEncoding.EncodeToString(encoded))
	}
	switch {
	case p.After > time.Minute:
		h.Set("Grpc-Retry-Pushback-Ms", "-1")
	case p.After > 0:
		h.Set("Grpc-Retry-Pushback-Ms", strconv.FormatInt(Milliseconds(p.After), 10))
	}
}

func percentEncode(s string) string {
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
			continue
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
