package gubernator

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/transport/api"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
)

// The paths of the JSON API.
const (
	PathGetRateLimits = "/v1/GetRateLimits"
	PathHealthCheck   = "/v1/HealthCheck"
	PathLiveCheck     = "/v1/LiveCheck"
)

// ServeHTTP serves the JSON API. As in Gubernator, it is protojson with .proto field names: 64-bit
// numbers are strings, and unknown fields are ignored.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var (
		out  proto.Message
		err  error
		want = http.MethodGet
	)
	if r.URL.Path == PathGetRateLimits {
		want = http.MethodPost
	}
	if r.Method != want && (want != http.MethodGet || r.Method != http.MethodHead) {
		w.Header().Set("Allow", want)
		writeJSON(w, r, http.StatusMethodNotAllowed, errorBody(codes.Unimplemented, "Method Not Allowed"))
		return
	}
	switch r.URL.Path {
	case PathGetRateLimits:
		out, err = s.readAndDecide(w, r)
	case PathHealthCheck:
		out, err = s.HealthCheck(r.Context(), nil)
	case PathLiveCheck:
		out, err = s.LiveCheck(r.Context(), nil)
	default:
		err = status.Error(codes.NotFound, "Not Found")
	}
	if err != nil {
		failure, _ := status.FromError(err)
		code := httpStatus(failure.Code())
		if errors.Is(err, errSlow) {
			code = http.StatusRequestTimeout
		}
		writeJSON(w, r, code, errorBody(failure.Code(), failure.Message()))
		return
	}
	body, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(out)
	if err != nil {
		writeJSON(w, r, http.StatusInternalServerError, errorBody(codes.Internal, "internal error"))
		return
	}
	writeJSON(w, r, http.StatusOK, body)
}

// errSlow is a sentinel because no gRPC code maps to HTTP 408.
var errSlow = status.Error(codes.DeadlineExceeded, "timed out reading the body; send it without pauses, or split the request")

func (s *Server) readAndDecide(w http.ResponseWriter, r *http.Request) (*pb.GetRateLimitsResp, error) {
	in, err := readRequests(w, r)
	if err != nil {
		s.meter.CountUnchecked("bad-request", errBadBody)
		return nil, err
	}
	if slices.ContainsFunc(in.GetRequests(), func(m *pb.RateLimitReq) bool { return hasBehavior(m, pb.Behavior_RESET_REMAINING) }) {
		return s.GetRateLimits(presence.OfHTTP(r), in) //nolint:contextcheck // OfHTTP derives it from r
	}
	return s.GetRateLimits(r.Context(), in)
}

// errBadBody is logged instead of the decoder's error, which may quote a key.
var errBadBody = fmt.Errorf("%w: the body of %s is too large, too slow or invalid; see the response for details",
	failure.ErrRequest, PathGetRateLimits)

func readRequests(w http.ResponseWriter, r *http.Request) (*pb.GetRateLimitsReq, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, api.MaxBody))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return nil, status.Errorf(codes.ResourceExhausted, "the body exceeds %d bytes", large.Limit)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, errSlow
	case err != nil:
		return nil, status.Error(codes.InvalidArgument, "the body is truncated")
	}
	var in pb.GetRateLimitsReq
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, &in); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &in, nil
}

func httpStatus(c codes.Code) int {
	switch {
	case c == codes.NotFound:
		return http.StatusNotFound
	case c == codes.ResourceExhausted:
		return http.StatusRequestEntityTooLarge
	case c == codes.InvalidArgument || c == codes.OutOfRange:
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}

// errorBody returns an error in the form of Gubernator's JSON.
func errorBody(c codes.Code, message string) []byte {
	b, err := json.Marshal(struct {
		Code    codes.Code `json:"code"`
		Message string     `json:"message"`
		Details []struct{} `json:"details"`
	}{c, message, []struct{}{}})
	if err != nil {
		return []byte("{}")
	}
	return b
}

func writeJSON(w http.ResponseWriter, r *http.Request, code int, body []byte) {
	body = append(body, '\n')
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(code)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body) // the client disconnected
	}
}
