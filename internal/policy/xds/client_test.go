package xds_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/xds"
	"github.com/noriahq/noria/internal/policy/xds/xdstest"
)

// An update is a call of Config.Use.
type update struct {
	rules *descriptors.Rules
	hash  uint64
}

// startClient returns a running client with its accepted and rejected configurations.
func startClient(t *testing.T, addr string) (c *xds.Client, used <-chan update, rejected <-chan error) {
	t.Helper()
	uses, rejections := make(chan update, 10), make(chan error, 10)
	c, err := xds.New(xds.Config{
		Server: addr, Node: xdstest.EnvoyGateway, MinWait: time.Millisecond, MaxWait: 20 * time.Millisecond,
		Use:     func(r *descriptors.Rules, hash uint64) { uses <- update{r, hash} },
		Refused: func(err error) { rejections <- err },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run returns %v", err)
		}
	})
	return c, uses, rejections
}

// requestsOf returns the limit for one value of a header.
func requestsOf(t *testing.T, r *descriptors.Rules) uint32 {
	t.Helper()
	rule := r.Domain(xdstest.Listener).Match([]descriptors.Entry{
		{Key: xdstest.Route, Value: xdstest.Route}, {Key: "rule-0-match-0", Value: "alice"},
	})
	if rule == nil {
		t.Fatal("the header has no limit")
	}
	return rule.Requests
}

// Covers ACKs, NACKs, and control plane restarts that reuse version numbers.
func TestClient(t *testing.T) {
	plane := xdstest.Start(t, "127.0.0.1:0")
	c, used, rejected := startClient(t, plane.Addr)
	plane.Await(t, "subscription", func(m *discoverypb.DiscoveryRequest) bool {
		return m.GetNode().GetId() == xdstest.EnvoyGateway && m.GetTypeUrl() == xds.TypeURL && m.GetVersionInfo() == ""
	})
	select {
	case <-c.Configured():
		t.Error("Configured is closed before there is a configuration")
	default:
	}
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(3)...)
	first := <-used
	if got := requestsOf(t, first.rules); got != 3 || first.hash == 0 {
		t.Errorf("the first configuration has %d requests and the hash %d, want 3 and one", got, first.hash)
	}
	plane.Accepted(t, "1")
	<-c.Configured()

	plane.Push(t, xdstest.EnvoyGateway,
		"2", &configpb.RateLimitConfig{Name: "bad", Domain: "bad", Descriptors: []*configpb.RateLimitDescriptor{
			{Key: "user", RateLimit: &configpb.RateLimitPolicy{RequestsPerUnit: 1}},
		}})
	if err := <-rejected; !strings.Contains(err.Error(), "bad: user: rate_limit has no unit") {
		t.Errorf("a limit without a unit is rejected with %v", err)
	}
	nack := plane.Await(t, "NACK", func(m *discoverypb.DiscoveryRequest) bool { return m.GetErrorDetail() != nil })
	if nack.GetVersionInfo() != "1" || !strings.Contains(nack.GetErrorDetail().GetMessage(), "no unit") {
		t.Errorf("the NACK is %v, want version 1 and the reason", nack)
	}

	plane.Stop()
	again := xdstest.Start(t, plane.Addr)
	again.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(4)...)
	second := <-used
	if got := requestsOf(t, second.rules); got != 4 || second.hash == first.hash {
		t.Errorf("after a restart the configuration has %d requests, want 4, and another hash", got)
	}
	again.Accepted(t, "1")

	again.Stop()
	third := xdstest.Start(t, plane.Addr)
	third.Push(t, xdstest.EnvoyGateway, "7", xdstest.GatewayLimits(4)...)
	third.Accepted(t, "7")
	third.Push(t, xdstest.EnvoyGateway, "8") // the last limit was deleted
	if u := <-used; u.rules.Domain(xdstest.Listener) != nil {
		t.Error("the same configuration is used twice, or one without limits has some")
	}
	if len(rejected) > 0 {
		t.Errorf("rejected once more: %v", <-rejected)
	}
}

func TestNew(t *testing.T) {
	use := func(*descriptors.Rules, uint64) {}
	for name, c := range map[string]xds.Config{
		"no server": {Use: use}, "no use": {Server: "127.0.0.1:1"}, "wait below 0": {Server: "127.0.0.1:1", Use: use, MinWait: -1},
	} {
		if _, err := xds.New(c); !errors.Is(err, xds.ErrConfig) {
			t.Errorf("%s: %v, want ErrConfig", name, err)
		}
	}
}

func TestCredentialErrorsAreRetried(t *testing.T) {
	plane := xdstest.Start(t, "127.0.0.1:0")
	plane.Push(t, "", "1")
	tries, used := 0, make(chan struct{})
	c, err := xds.New(xds.Config{
		Server: plane.Addr, MinWait: time.Millisecond, Use: func(*descriptors.Rules, uint64) { close(used) },
		Credentials: func() (credentials.TransportCredentials, error) {
			tries++
			if tries < 3 {
				return nil, errors.New("half a file")
			}
			return insecure.NewCredentials(), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-used; cancel() }()
	if err := c.Run(ctx); err != nil || tries != 3 {
		t.Errorf("Run returns %v after %d tries, want nil and 3", err, tries)
	}
}
