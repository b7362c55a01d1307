package interop

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/e2e/harness"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/rls/xds/xdstest"
)

// gatewayCerts writes the certificates that a gateway makes for itself and its rate limit service. It returns their folder
// and the credentials of the control plane.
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
	return dir, credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12})
}

// A replica is a pod of a gateway's rate limit service. Unlike a pod it keeps its addresses over restarts.
type replica struct {
	name, grpc, gossip string
	process            *harness.Process
}

// start starts r with the variables that Envoy Gateway sets, and with one that the operator adds so that replicas find each
// other.
func (r *replica) start(t *testing.T, plane *xdstest.Plane, certs string, join []string) {
	t.Helper()
	_, port, _ := strings.Cut(r.grpc, ":")
	r.process = harness.StartProcess(
		t, r.name,
		[]string{
			// Each pod has a name and addresses of its own. Here all addresses are on this machine.
			"NORIA_NODE_NAME=" + r.name, "HOST=127.0.0.1", "PORT=0", "GRPC_HOST=127.0.0.1", "NORIA_LISTEN_GOSSIP=" + r.gossip,
			"NORIA_LISTEN_PEER=127.0.0.1:0", "NORIA_LISTEN_API=127.0.0.1:0", "NORIA_LISTEN_ADMIN=127.0.0.1:0",

			"NORIA_CLUSTER_JOIN=" + strings.Join(join, ","),

			"RUNTIME_ROOT=/data", "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_IGNOREDOTFILES=true", "RUNTIME_WATCH_ROOT=false", "LOG_LEVEL=info",
			"USE_STATSD=false", "REDIS_SOCKET_TYPE=tcp", "REDIS_URL=redis.redis.svc:6379", "USE_PROMETHEUS=true", "PROMETHEUS_ADDR=127.0.0.1:0",
			"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + plane.Addr, "CONFIG_GRPC_XDS_NODE_ID=" + xdstest.EnvoyGateway,
			"GRPC_PORT=" + port, "GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=" + certs + "/tls.crt", "GRPC_SERVER_TLS_KEY=" + certs + "/tls.key",
			"GRPC_SERVER_TLS_CA_CERT=" + certs + "/ca.crt", "CONFIG_GRPC_XDS_SERVER_USE_TLS=true", "CONFIG_GRPC_XDS_CLIENT_TLS_CERT=" + certs + "/tls.crt",
			"CONFIG_GRPC_XDS_CLIENT_TLS_KEY=" + certs + "/tls.key", "CONFIG_GRPC_XDS_SERVER_TLS_CACERT=" + certs + "/ca.crt",
			"FORCE_START_WITHOUT_INITIAL_CONFIG=true",
		},
		"ratelimit",
	)
}

// Envoy Gateway sends its limits to two replicas, and Envoy asks them with the descriptors of its routes. The limits hold
// over both replicas, survive a rolling restart, and change when the gateway sends others.
func TestEnvoyGateway(t *testing.T) {
	t.Parallel()
	findEnvoy(t)
	dir, server := gatewayCerts(t)
	plane := xdstest.Start(t, "127.0.0.1:0", grpc.Creds(server))
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(3)...)
	replicas := []*replica{
		{name: "envoy-ratelimit-a", grpc: harness.FreeAddr(t), gossip: harness.FreeAddr(t)},
		{name: "envoy-ratelimit-b", grpc: harness.FreeAddr(t), gossip: harness.FreeAddr(t)},
	}
	join, addrs := []string{replicas[0].gossip, replicas[1].gossip}, []string{replicas[0].grpc, replicas[1].grpc}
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
		Listeners: []listener{{Name: "http", Fields: []string{"timeout: 30s", "failure_mode_deny: true", "enable_x_ratelimit_headers: DRAFT_VERSION_03"}}},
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
	skipIfLost(t, logs...)
	e.want(t, "after all replicas restarted", "http", "bob", 200, 429)

	plane.Push(t, xdstest.EnvoyGateway, "2", xdstest.GatewayLimits(4)...)
	for range replicas {
		plane.Accepted(t, "2")
	}
	e.want(t, "by limits that were pushed later", "http", "carol", 200, 200, 200, 200, 429)
}

// testLateCosts checks a limit of 3 tokens that is charged after the response, like a limit on the tokens of a language
// model. A request costs nothing up front and 2 tokens afterwards. Envoy reports the costs in the background, so some more
// requests may be allowed.
func testLateCosts(t *testing.T, e *envoy) {
	t.Helper()
	passed := 0
	for deadline := time.Now().Add(hang); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		r, err := e.ask(t.Context(), "http", "X-Tokens", "dora")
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
