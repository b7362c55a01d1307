package xds

import (
	"time"

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/internal/policy/descriptors"
)

// TypeURL is the type of the resources that a Client requests.
const TypeURL = "type.googleapis.com/ratelimit.config.ratelimit.v3.RateLimitConfig"

// go-control-plane resends a configuration immediately after its NACK, so repeated NACKs back off
// exponentially.
const (
	minNackDelay = time.Second
	maxNackDelay = 10 * time.Second
)

// A subscription is the xDS protocol state. It does no I/O and reads no clock.
type subscription struct {
	node    *corepb.Node
	version string // last version accepted on this stream
	hash    uint64 // hash of the configuration in use; 0 for none

	rejected  uint64 // hash of the last rejected configuration; 0 after a valid one
	reason    string // for the rejection
	nackDelay time.Duration
}

// An outcome is new rules, a new rejection, or neither.
type outcome struct {
	rules    *descriptors.Rules
	rejected error
}

// subscribe returns a stream's first request. It omits the version, because a restarted control
// plane may reuse version numbers.
func (s *subscription) subscribe() *discoverypb.DiscoveryRequest {
	s.version, s.nackDelay = "", 0
	return &discoverypb.DiscoveryRequest{Node: s.node, TypeUrl: TypeURL}
}

func (s *subscription) receive(m *discoverypb.DiscoveryResponse) outcome {
	hash := hashOf(m.GetResources())
	switch {
	case hash == s.rejected:
		s.nackDelay = min(max(minNackDelay, 2*s.nackDelay), maxNackDelay)
		return outcome{}
	case hash == s.hash && s.rejected == 0: // after a rejection, report recovery
		s.nackDelay = 0
		return outcome{}
	}
	rules, err := parseResources(m.GetResources())
	if err != nil {
		s.rejected, s.reason, s.nackDelay = hash, err.Error(), 0
		return outcome{rejected: err}
	}
	s.hash, s.rejected, s.nackDelay = hash, 0, 0
	return outcome{rules: rules}
}

// ackOrNack returns the reply to the received m, and its delay.
func (s *subscription) ackOrNack(m *discoverypb.DiscoveryResponse) (reply *discoverypb.DiscoveryRequest, hold time.Duration) {
	reply = &discoverypb.DiscoveryRequest{Node: s.node, TypeUrl: TypeURL, ResponseNonce: m.GetNonce()}
	if s.rejected != 0 {
		reply.ErrorDetail = &statuspb.Status{Code: int32(codes.InvalidArgument), Message: s.reason}
	} else {
		s.version = m.GetVersionInfo()
	}
	reply.VersionInfo = s.version
	return reply, s.nackDelay
}
