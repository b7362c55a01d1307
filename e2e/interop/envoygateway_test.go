package interop

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/policy/xds/xdstest"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// gatewayCerts returns a directory of Envoy Gateway's certificates, and the control plane's credentials.
func gatewayCerts(t *testing.T) (dir string, server credentials.TransportCredentials) {
	t.Helper()
	authority, err := certs.NewAuthority("envoy-gateway", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := authority.Issue(time.Now(), time.Hour, "127.0.0.1", "envoy-gateway")
	if err != nil {
		t.Fatal(err)
	}
	ca, _, err := authority.PEM()
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	for name, pem := range map[string][]byte{"ca.crt": ca, "tls.crt": cert, "tls.key": key} {
		write(t, filepath.Join(dir, name), string(pem))
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return dir, credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{pair}, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	})
}

// A replica is a pod of a gateway's rate limit service. Unlike a pod it keeps its addresses over restarts.
type replica struct {
	name, grpc, gossip string
	process            *harness.Process
}

// start starts r with the variables that Envoy Gateway sets, and with those that the operator adds.
func (r *replica) start(t *testing.T, plane *xdstest.Plane, certs string, added ...string) {
	t.Helper()
	_, port, _ := strings.Cut(r.grpc, ":")
	r.process = harness.StartProcess(
		t, r.name,
		append([]string{
			// Each pod has a name and addresses of its own. Here all addresses are on this machine.
			"NORIA_NODE_NAME=" + r.name, "HOST=127.0.0.1", "PORT=0", "GRPC_HOST=127.0.0.1", "NORIA_LISTEN_GOSSIP=" + r.gossip,
			"NORIA_LISTEN_PEER=127.0.0.1:0", "NORIA_LISTEN_API=127.0.0.1:0", "NORIA_LISTEN_ADMIN=127.0.0.1:0",

			"RUNTIME_ROOT=/data", "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_IGNOREDOTFILES=true",
			"RUNTIME_WATCH_ROOT=false", "LOG_LEVEL=info",
			"USE_STATSD=false", "REDIS_SOCKET_TYPE=tcp", "REDIS_URL=redis.redis.svc:6379", "USE_PROMETHEUS=true",
			"PROMETHEUS_ADDR=127.0.0.1:0",
			"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + plane.Addr, "CONFIG_GRPC_XDS_NODE_ID=" + xdstest.EnvoyGateway,
			"GRPC_PORT=" + port, "GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=" + certs + "/tls.crt",
			"GRPC_SERVER_TLS_KEY=" + certs + "/tls.key",
			"GRPC_SERVER_TLS_CA_CERT=" + certs + "/ca.crt", "CONFIG_GRPC_XDS_SERVER_USE_TLS=true",
			"CONFIG_GRPC_XDS_CLIENT_TLS_CERT=" + certs + "/tls.crt",
			"CONFIG_GRPC_XDS_CLIENT_TLS_KEY=" + certs + "/tls.key", "CONFIG_GRPC_XDS_SERVER_TLS_CACERT=" + certs + "/ca.crt",
			"FORCE_START_WITHOUT_INITIAL_CONFIG=true",
		}, added...),
		"ratelimit",
	)
}

// Limits that Envoy Gateway pushes hold across two replicas, survive a rolling restart, and can be updated.
func TestEnvoyGateway(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	findEnvoy(t)
	dir, server := gatewayCerts(t)
	plane := xdstest.Start(t, "127.0.0.1:0", grpc.Creds(server))
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(3)...)
	replicas := []*replica{
		{name: "envoy-ratelimit-a", grpc: harness.FreeAddr(t), gossip: harness.FreeAddr(t)},
		{name: "envoy-ratelimit-b", grpc: harness.FreeAddr(t), gossip: harness.FreeAddr(t)},
	}
	join, addrs := "NORIA_CLUSTER_JOIN="+replicas[0].gossip+","+replicas[1].gossip, []string{replicas[0].grpc, replicas[1].grpc}
	for _, r := range replicas {
		r.start(t, plane, dir, join)
	}
	for _, r := range replicas {
		plane.Accepted(t, "1")
		r.process.FindLine(1, `"msg":"ready"`)
	}
	e := startEnvoy(t, &envoy{
		Domain: xdstest.Listener, CA: filepath.Join(dir, "ca.crt"),
		RateLimits: fmt.Sprintf(`
                              - actions: [&route {generic_key: {descriptor_key: %[1]s, descriptor_value: %[1]s}}, {request_headers: {header_name: x-user, descriptor_key: rule-0-match-0}}]
                              - actions: [*route, &tokens {request_headers: {header_name: x-tokens, descriptor_key: rule-0-match-0}}]
                                hits_addend: {number: 0}
                              - actions: [*route, *tokens]
                                hits_addend: {number: 2}
                                apply_on_stream_done: true`, xdstest.Route),
		Listeners: []listener{
			{Name: "http", Fields: []string{"timeout: 30s", "failure_mode_deny: true", "enable_x_ratelimit_headers: DRAFT_VERSION_03"}},
		},
	}, addrs...)
	e.want(t, "by the limits that were pushed", "http", "alice", 200, 200, 200, 429, 429)
	e.want(t, "by the limits that were pushed", "http", "bob", 200, 200)
	testLateCosts(t, e)

	var logs []*harness.Log
	for _, r := range replicas {
		logs = append(logs, r.process.Log)
		if status := r.process.Stop(); status != 0 {
			t.Errorf("%s ends with status %d", r.name, status)
		}
		r.start(t, plane, dir, join)
		logs = append(logs, r.process.Log)
		plane.Accepted(t, "1")
		r.process.FindLine(1, `"msg":"ready"`)
		e.awaitHealthy(t, addrs...)
		e.want(t, r.name+" has restarted", "http", "alice", 429, 429)
	}
	wantNoneLost(t, logs...)
	e.want(t, "after all replicas restarted", "http", "bob", 200, 429)

	plane.Push(t, xdstest.EnvoyGateway, "2", xdstest.GatewayLimits(4)...)
	for range replicas {
		plane.Accepted(t, "2")
	}
	e.want(t, "by limits that were pushed later", "http", "carol", 200, 200, 200, 200, 429)
}

// testLateCosts charges 2 of 3 tokens after each response, as for LLM usage. Envoy reports costs
// asynchronously, so extra requests may pass.
func testLateCosts(t *testing.T, e *envoy) {
	t.Helper()
	passed := 0
	for deadline := time.Now().Add(hangTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		r, err := e.request(t.Context(), "http", "X-Tokens", "dora")
		if err != nil {
			t.Fatal(err)
		}
		if r.status == 429 {
			if passed < 2 {
				t.Errorf("%d requests of 2 tokens each pass by a limit of 3, want 2", passed)
			}
			return
		}
		passed++
	}
	t.Errorf("%d requests of 2 tokens each pass by a limit of 3, want 2", passed)
}

// perUser is the rate_limits of Envoy Gateway for the first rule of xdstest.GatewayLimits.
var perUser = fmt.Sprintf(`[{actions: [{generic_key: {descriptor_key: %[1]s, descriptor_value: %[1]s}}, {request_headers: {header_name: x-user, descriptor_key: rule-0-match-0}}]}]`,
	xdstest.Route)

// startBehindEnvoy starts a control plane with the given limits, one replica with the added
// variables, and e in front of it.
func startBehindEnvoy(t *testing.T, e *envoy, limits []*configpb.RateLimitConfig, added ...string) *envoy {
	t.Helper()
	findEnvoy(t)
	dir, server := gatewayCerts(t)
	plane := xdstest.Start(t, "127.0.0.1:0", grpc.Creds(server))
	plane.Push(t, xdstest.EnvoyGateway, "1", limits...)
	r := &replica{name: "envoy-ratelimit", grpc: harness.FreeAddr(t), gossip: harness.FreeAddr(t)}
	r.start(t, plane, dir, added...)
	plane.Accepted(t, "1")
	e.CA = filepath.Join(dir, "ca.crt")
	return startEnvoy(t, e, r.grpc)
}

// limitHeaders returns h's sorted rate limit header names. No header may reveal the namespace or route.
func limitHeaders(t *testing.T, h http.Header) string {
	t.Helper()
	var names []string
	for name, values := range h {
		if text := strings.Join(values, " "); strings.Contains(text, "default/") || strings.Contains(text, "shop") {
			t.Errorf("a client is shown %s: %s", name, text)
		}
		if name = strings.ToLower(name); strings.Contains(name, "ratelimit") || name == "retry-after" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// Clients see only the configured headers. Non-UTF-8 values must be limited too, because Envoy fails open.
func TestEnvoyGatewayHeaders(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for enabled, added := range map[string]string{"": "", "true": "ratelimit-limit ratelimit-remaining ratelimit-reset "} {
		t.Run("enabled="+enabled, func(t *testing.T) {
			t.Parallel()
			e := startBehindEnvoy(t, &envoy{Domain: xdstest.Listener, RateLimits: perUser, Listeners: []listener{
				{Name: "quiet", Fields: []string{"timeout: 30s"}},
				{Name: "drafts", Fields: []string{"timeout: 30s", "enable_x_ratelimit_headers: DRAFT_VERSION_03"}},
			}}, xdstest.GatewayLimits(1), "LIMIT_RESPONSE_HEADERS_ENABLED="+enabled)
			for filter, own := range map[string]string{"quiet": "", "drafts": "x-ratelimit-limit x-ratelimit-remaining x-ratelimit-reset"} {
				for _, c := range []struct {
					status int
					want   string
				}{{200, added + own}, {429, added + "x-envoy-ratelimited " + own}} {
					r := e.want(t, "at the listener "+filter, filter, filter, c.status)
					if got := limitHeaders(t, r.header); got != strings.TrimSpace(c.want) {
						t.Errorf("at the listener %s, a %d has %q, want %q", filter, c.status, got, c.want)
					}
				}
			}
			e.want(t, "a name in Latin-1", "quiet", "j\xf6rg", 200, 429)
			e.want(t, "another name in Latin-1", "quiet", "j\xfcrg", 200, 429)
		})
	}
}

// In the mode Shared of Envoy AI Gateway, a premium tenant passes until its own bucket is used up
// too. Other tenants have only the default bucket. Each response costs 6,000 tokens, which Envoy
// reports afterwards.
func TestAIGatewaySharedQuota(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	e := startBehindEnvoy(t, &envoy{
		Domain: xdstest.Quota, Listeners: []listener{{Name: "http", Fields: []string{"timeout: 30s", "failure_mode_deny: true"}}},
		RateLimits: fmt.Sprintf(`
                              - actions: &premium
                                  - &backend {generic_key: {descriptor_key: backend_name, descriptor_value: default/openai}}
                                  - &model {generic_key: {descriptor_key: model_name_override, descriptor_value: large}}
                                  - header_value_match: {descriptor_key: %[1]q, descriptor_value: %[1]q, headers: [{name: x-user, string_match: {exact: premium}}]}
                                hits_addend: {number: 0}
                              - actions: &default [*backend, *model, {generic_key: {descriptor_key: %[2]s, descriptor_value: %[2]s}}]
                                hits_addend: {number: 0}
                              - {actions: *premium, hits_addend: &cost {format: "%%RESP(x-tokens)%%"}, apply_on_stream_done: true}
                              - {actions: *default, hits_addend: *cost, apply_on_stream_done: true}`,
			xdstest.PremiumBucket, xdstest.DefaultBucket),
	}, xdstest.SharedQuota(50_000, 10_000), "NORIA_RLS_COSTS=after")
	for i := range 9 { // the last of them finds 2,000 tokens
		if r, err := e.request(t.Context(), "http", "X-User", "premium"); err != nil || r.status != 200 {
			t.Fatalf("after %d tokens the premium tenant got %d, %v", 6000*i, r.status, err)
		}
		e.awaitResponses(t, 2*(i+1))
	}
	e.want(t, "when the default bucket is used up", "http", "other", 429)
	e.want(t, "when both buckets are used up", "http", "premium", 429)
}
