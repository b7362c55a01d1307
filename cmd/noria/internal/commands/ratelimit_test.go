package commands

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/goccy/go-yaml"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy/xds/xdstest"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// ratelimitPortEnv selects free loopback ports.
func ratelimitPortEnv() []string {
	return []string{
		"HOST=127.0.0.1", "PORT=0", "GRPC_HOST=127.0.0.1", "GRPC_PORT=0", "NORIA_LISTEN_API=:0", "NORIA_LISTEN_ADMIN=:0",
		"NORIA_LISTEN_PEER=:0", "NORIA_LISTEN_GOSSIP=:0", "NORIA_NODE_DRAIN_DELAY=0s",
	}
}

// ratelimitPorts is the log line with the ports that have no flag.
type ratelimitPorts struct{ HTTP, Metrics string }

// ratelimitNode starts the ratelimit command with a foreign flag, as Envoy AI Gateway does.
func ratelimitNode(t *testing.T, env ...string) (*runningCommand, readyLine, ratelimitPorts) {
	t.Helper()
	r := start(t, append(ratelimitPortEnv(), env...),
		asRatelimit([]string{"/bin/ratelimit", "--quotaRateLimitServiceAddr=envoy-ai-gateway-ratelimit"})[1:]...)
	var (
		plain ratelimitPorts
		ready readyLine
	)
	if err := json.Unmarshal([]byte(r.waitLine(r.err, "running as Envoy's ratelimit service")), &plain); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(r.waitLine(r.err, `"msg":"ready"`)), &ready); err != nil {
		t.Fatal(err)
	}
	return r, ready, plain
}

// certFiles writes a CA and a certificate for 127.0.0.1.
func certFiles(t *testing.T) (ca, cert, key string) {
	t.Helper()
	authority, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	certPEM, keyPEM, err := authority.Issue(time.Now(), time.Hour, "127.0.0.1", "envoy-gateway")
	if err != nil {
		t.Fatal(err)
	}
	caPEM, _, err := authority.PEM()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name string, b []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return write("ca.crt", caPEM), write("tls.crt", certPEM), write("tls.key", keyPEM)
}

// shouldRateLimit sends an Envoy request with one header value.
func shouldRateLimit(
	t *testing.T, addr string, creds credentials.TransportCredentials, value string,
) (ratelimitpb.RateLimitResponse_Code, error) {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	resp, err := ratelimitpb.NewRateLimitServiceClient(conn).ShouldRateLimit(t.Context(), &ratelimitpb.RateLimitRequest{
		Domain: xdstest.Listener,
		Descriptors: []*commonpb.RateLimitDescriptor{{Entries: []*commonpb.RateLimitDescriptor_Entry{
			{Key: xdstest.Route, Value: xdstest.Route}, {Key: "rule-0-match-0", Value: value},
		}}},
	})
	return resp.GetOverallCode(), err
}

// Overrides work under rules from a control plane.
func TestRatelimitOverride(t *testing.T) {
	testtier.Realtime(t)
	plane := xdstest.Start(t, "127.0.0.1:0")
	_, ready, _ := ratelimitNode(t, "CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL="+plane.Addr,
		"CONFIG_GRPC_XDS_NODE_ID="+xdstest.EnvoyGateway)
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(1)...)
	plane.Accepted(t, "1")
	expect := func(want ...ratelimitpb.RateLimitResponse_Code) {
		t.Helper()
		for i := range want {
			if code, err := shouldRateLimit(t, ready.GRPC, insecure.NewCredentials(), "ann"); code != want[i] || err != nil {
				t.Fatalf("request %d: %v, %v; want %v", i, code, err, want)
			}
		}
	}
	expect(ratelimitpb.RateLimitResponse_OK, ratelimitpb.RateLimitResponse_OVER_LIMIT)
	const rule = xdstest.Listener + ":" + xdstest.Route + "=,rule-0-match-0"
	if _, out, errs := runCLI(t, nil, "usage", "ann", "--admin", ready.Admin, "--timeout", "1m"); !strings.Contains(out, rule) ||
		!strings.Contains(out, "Rate limit exceeded") {
		t.Errorf("usage prints\n%s%s\nwant the rule %s and the rejection", out, errs, rule)
	}
	if status, _, errs := runCLI(t, nil, "limits", "set", rule,
		"--for", "rule-0-match-0=ann", "2/h", "--admin", ready.Admin, "--timeout", "1m"); status != 0 {
		t.Fatalf("limits set: exit status %d, %s", status, errs)
	}
	expect(ratelimitpb.RateLimitResponse_OK, ratelimitpb.RateLimitResponse_OVER_LIMIT)
}

// This uses Envoy Gateway's variables, with mutual TLS.
func TestRatelimit(t *testing.T) {
	testtier.Realtime(t)
	ca, cert, key := certFiles(t)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	plane := xdstest.Start(t, "127.0.0.1:0", grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{pair}, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	})))
	r, ready, plain := ratelimitNode(
		t,
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=redis.redis.svc:6379", "REDIS_PORT=tcp://10.0.0.1:6379",
		"RUNTIME_ROOT=/data", "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_IGNOREDOTFILES=true", "RUNTIME_WATCH_ROOT=false",
		"LOG_LEVEL=info", "USE_STATSD=false", "USE_PROMETHEUS=true", "PROMETHEUS_ADDR=127.0.0.1:0",
		"PROMETHEUS_MAPPER_YAML=/etc/statsd-exporter/conf.yaml",
		"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL="+plane.Addr, "CONFIG_GRPC_XDS_NODE_ID="+xdstest.EnvoyGateway,
		"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT="+cert, "GRPC_SERVER_TLS_KEY="+key, "GRPC_SERVER_TLS_CA_CERT="+ca,
		"CONFIG_GRPC_XDS_SERVER_USE_TLS=true", "CONFIG_GRPC_XDS_CLIENT_TLS_CERT="+cert, "CONFIG_GRPC_XDS_CLIENT_TLS_KEY="+key,
		"CONFIG_GRPC_XDS_SERVER_TLS_CACERT="+ca, "CONFIG_GRPC_XDS_SERVER_TLS_SAN=envoy-gateway",
		"FORCE_START_WITHOUT_INITIAL_CONFIG=true",
	)
	var logged struct{ Names []string }
	if err := json.Unmarshal([]byte(r.waitLine(r.err, "variables that do not apply")), &logged); err != nil ||
		!slices.Equal(logged.Names, []string{
			"GRPC_SERVER_TLS_CA_CERT", "PROMETHEUS_MAPPER_YAML", "REDIS_SOCKET_TYPE", "REDIS_URL", "RUNTIME_WATCH_ROOT", "USE_STATSD",
		}) {
		t.Errorf("the log says that %q are ignored, %v", logged.Names, err)
	}
	if status, body := fetch(t, "http://"+plain.HTTP+"/healthcheck"); status != http.StatusOK || body != "OK" {
		t.Errorf("/healthcheck says %d %s before there are limits, want 200 as FORCE_START_WITHOUT_INITIAL_CONFIG has it", status, body)
	}
	creds := credentials.NewTLS(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12})
	if code, err := shouldRateLimit(t, ready.GRPC, creds, "alice"); status.Code(err) != codes.Unavailable {
		t.Errorf("before there are limits the response is %v, %v, want UNAVAILABLE, so that failure_mode_deny decides", code, err)
	}
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(2)...)
	plane.Accepted(t, "1")
	for i, want := range []ratelimitpb.RateLimitResponse_Code{
		ratelimitpb.RateLimitResponse_OK, ratelimitpb.RateLimitResponse_OK, ratelimitpb.RateLimitResponse_OVER_LIMIT,
	} {
		if code, err := shouldRateLimit(t, ready.GRPC, creds, "alice"); code != want || err != nil {
			t.Errorf("request %d returns %v, %v, want %v", i, code, err, want)
		}
	}
	if status, body := fetch(t, "http://"+plain.Metrics+"/metrics"); status != http.StatusOK ||
		!strings.Contains(body, `noria_rls_hits_total{result="over"`) {
		t.Errorf("/metrics says %d and nothing of the hits over the limit", status)
	}
	for _, url := range []string{plain.Metrics + "/status", plain.HTTP + "/v1/status", plain.HTTP + "/metrics"} {
		if status, _ := fetch(t, "http://"+url); status != http.StatusNotFound {
			t.Errorf("%s returns %d, want 404", url, status)
		}
	}
}

// This uses Envoy AI Gateway's variables: no TLS and no FORCE_START_WITHOUT_INITIAL_CONFIG.
func TestRatelimitUnhealthyUntilConfigured(t *testing.T) {
	testtier.Realtime(t)
	plane := xdstest.Start(t, "127.0.0.1:0")
	_, ready, plain := ratelimitNode(t, "CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL="+plane.Addr,
		"CONFIG_GRPC_XDS_NODE_ID="+xdstest.AIGateway)
	if status, _ := fetch(t, "http://"+plain.HTTP+"/healthcheck"); status != http.StatusInternalServerError {
		t.Errorf("/healthcheck says %d before there are limits, want 500", status)
	}
	plane.Push(t, xdstest.AIGateway, "1", xdstest.GatewayLimits(1)...)
	waitFor(t, func() bool {
		status, _ := fetch(t, "http://"+plain.HTTP+"/healthcheck")
		return status == http.StatusOK
	})
	if code, err := shouldRateLimit(t, ready.GRPC, insecure.NewCredentials(), "bob"); code != ratelimitpb.RateLimitResponse_OK ||
		err != nil {
		t.Errorf("the first request returns %v, %v", code, err)
	}
	if status, body := fetch(t, "http://"+ready.Admin+"/status"); !strings.Contains(body, `"label"`) && status != http.StatusOK {
		t.Errorf("/status says %d %s", status, body)
	}
}

func TestRatelimitReadsRuleDirectory(t *testing.T) {
	testtier.Realtime(t)
	root := t.TempDir()
	dir := filepath.Join(root, "ratelimit", "config")
	if err := os.MkdirAll(filepath.Join(dir, ".git"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"d.yaml": rlsRules, ".git/config": "[core]"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, _, plain := ratelimitNode(t, "RUNTIME_ROOT="+root, "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_IGNOREDOTFILES=true")
	for i, want := range []int{http.StatusOK, http.StatusTooManyRequests} {
		if status, body := postRLSJSON(t, plain.HTTP, "1"); status != want {
			t.Errorf("request %d returns %d %s, want %d", i, status, body, want)
		}
	}
}

func TestProgramNameSelectsRatelimit(t *testing.T) {
	for name, want := range map[string]int{"/bin/ratelimit": 3, "ratelimit": 3, "ratelimit.exe": 3, "/noria": 1, "/ratelimit/noria": 1} {
		if got := asRatelimit([]string{name}); len(got) != want {
			t.Errorf("%s runs %q", name, got)
		}
	}
}

// One error names all invalid variables, including unsupported ones that would change admissions.
func TestRatelimitBadVariables(t *testing.T) {
	for _, c := range []struct {
		env  []string
		want []string
	}{
		{[]string{"CONFIG_TYPE=XDS"}, []string{`CONFIG_TYPE is "XDS": expected FILE or GRPC_XDS_SOTW`}},
		{[]string{"PORT=http", "GRPC_PORT=99999"}, []string{`PORT is "http": expected a port`, `GRPC_PORT is "99999": expected a port`}},
		{[]string{"GRPC_SERVER_USE_TLS=maybe"}, []string{`GRPC_SERVER_USE_TLS is "maybe": expected true or false`}},
		{[]string{"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=a"}, []string{"GRPC_SERVER_TLS_KEY is not set"}},
		{[]string{"GRPC_MAX_CONNECTION_AGE=soon"}, []string{`GRPC_MAX_CONNECTION_AGE is "soon"`}},
		{[]string{"SHADOW_MODE=true"}, []string{"SHADOW_MODE=true is not supported: set shadow_mode: true on each rule"}},
		{[]string{"GRPC_CLIENT_TLS_SAN=a", "GRPC_UDS=/tmp/x"}, []string{"GRPC_CLIENT_TLS_SAN", "GRPC_UDS"}},
		{
			[]string{
				"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_USE_TLS=1", "CONFIG_GRPC_XDS_SERVER_TLS_CACERT=/none",
			}, []string{"CONFIG_GRPC_XDS_SERVER_USE_TLS is true: open /none"},
		},
		{[]string{"CONFIG_TYPE=GRPC_XDS_SOTW", "NORIA_RLS_CONFIG=/x"}, []string{"only one of them"}},
		{[]string{"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=a"}, []string{"use comma-separated NAME:VALUE"}},
		{
			[]string{
				"CONFIG_TYPE=GRPC_XDS_SOTW", "XDS_CLIENT_BACKOFF_MAX_INTERVAL=1", "XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES=4MB",
			}, []string{"expected a duration", "expected a number of bytes"},
		},
	} {
		status, out, errs := runCLI(t, append(ratelimitPortEnv(), c.env...), ratelimit)
		if status != cli.StatusUsage || out != "" {
			t.Errorf("%q: exits with %d and prints %q", c.env, status, out)
		}
		for _, want := range c.want {
			if !strings.Contains(errs, want) {
				t.Errorf("%q: says %s, want %q", c.env, errs, want)
			}
		}
	}
}

// The documented join address names a headless Service with the right ports and selector.
func TestGatewaysPage(t *testing.T) {
	labels := map[string]map[string]string{
		"envoy-ratelimit-peers": {
			"app.kubernetes.io/name": "envoy-ratelimit", "app.kubernetes.io/component": "ratelimit",
			"app.kubernetes.io/managed-by": "envoy-gateway",
		},
		"envoy-ai-gateway-ratelimit-peers": {"app": "envoy-ai-gateway-ratelimit"},
	}
	text := page(t, "docs/tasks/envoy-gateway.md")
	for _, block := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(text, -1) {
		var m struct {
			Kind     string
			Metadata struct{ Name, Namespace string }
			Spec     struct {
				ClusterIP                string `yaml:"clusterIP"`
				PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
				Selector                 map[string]string
				Ports                    []struct {
					Port     int
					Protocol string
				}
			}
		}
		if err := yaml.Unmarshal([]byte(block[1]), &m); err != nil {
			t.Fatalf("%v in\n%s", err, block[1])
		}
		if m.Kind != "Service" {
			continue
		}
		if m.Spec.ClusterIP != "None" || !m.Spec.PublishNotReadyAddresses ||
			fmt.Sprint(m.Spec.Ports) != "[{7946 TCP} {7946 UDP} {7947 TCP}]" {
			t.Errorf("%s does not list all pods with the ports of gossip and peers: %+v", m.Metadata.Name, m.Spec)
		}
		if !maps.Equal(m.Spec.Selector, labels[m.Metadata.Name]) {
			t.Errorf("%s selects pods with %v, want %v", m.Metadata.Name, m.Spec.Selector, labels[m.Metadata.Name])
		}
		delete(labels, m.Metadata.Name)
		join := fmt.Sprintf("dns://%s.%s.svc:7946", m.Metadata.Name, m.Metadata.Namespace)
		if _, err := settings.Seed(join); err != nil ||
			!strings.Contains(text, fmt.Sprintf("{name: NORIA_CLUSTER_JOIN, value: %q}", join)) {
			t.Errorf("no NORIA_CLUSTER_JOIN is %s, %v", join, err)
		}
	}
	if len(labels) > 0 {
		t.Errorf("the page has no Service for %v", labels)
	}
	if image := page(t, "cmd/noria/deploy/docker/Dockerfile"); !strings.Contains(image, "ln -s /noria /out/bin/ratelimit") ||
		!strings.Contains(image, "COPY --from=build /out/bin/ /bin/") {
		t.Error("the image has no /bin/ratelimit")
	}
}

// checkPod returns the startup error of noria ratelimit in a pod. It opens no port.
func checkPod(t *testing.T, env ...string) error {
	t.Helper()
	env = append(env, "POD_IP=10.1.2.3", "CONFIG_TYPE=GRPC_XDS_SOTW")
	var s settings.Settings
	p, cmd := &cli.Process{Env: cli.Environ(env)}, &cobra.Command{}
	settings.Add(cmd.Flags(), &s)
	if err := p.FromEnv(cmd); err != nil {
		t.Fatal(err)
	}
	if err := (&settings.EnvoyVariables{Env: p.Env}).Apply(cmd.Flags(), &s); err != nil {
		t.Fatal(err)
	}
	return s.Check()
}

// Gossip and peers need credentials once other machines can reach them. Clients never do.
func TestRatelimitProtectsOnlyNodePorts(t *testing.T) {
	const join, mTLS = "NORIA_CLUSTER_JOIN=dns://peers:7946 ", "NORIA_PEER_CA=a NORIA_PEER_CERT=a NORIA_PEER_KEY=a "
	for env, unprotected := range map[string]string{
		"": "",
		"NORIA_LISTEN_API=0.0.0.0:8083 NORIA_LISTEN_ADMIN=0.0.0.0:8082": "",
		join + "NORIA_CLUSTER_SECRET_FILE=a":                            "",
		join + mTLS + "NORIA_GOSSIP_KEYRING=a":                          "",
		join + "NORIA_NODE_INSECURE=true":                               "",

		join:                                "gossip port 10.1.2.3:7946 and peer port 10.1.2.3:7947",
		join + mTLS:                         "gossip port 10.1.2.3:7946",
		join + "NORIA_GOSSIP_KEYRING=a":     "peer port 10.1.2.3:7947",
		"NORIA_LISTEN_GOSSIP=10.1.2.3:7946": "gossip port 10.1.2.3:7946",
	} {
		err := checkPod(t, strings.Fields(env)...)
		want := regexp.MustCompile("(?s)unprotected " + unprotected + ": set NORIA_CLUSTER_SECRET_FILE.*NORIA_NODE_INSECURE=true first.*three rollouts")
		if (err == nil) != (unprotected == "") || err != nil && !want.MatchString(err.Error()) {
			t.Errorf("%s: %v, want an error about %q", env, err, unprotected)
		}
	}
}

// Both documented pods start, and mount the secret that the page creates.
func TestGatewaysPagePodsStart(t *testing.T) {
	text := page(t, "docs/tasks/envoy-gateway.md")
	created := regexp.MustCompile(`create secret generic (\S+) .*--from-literal (\w+)=`).FindStringSubmatch(text)
	pods := regexp.MustCompile("image: [^`]*").FindAllString(text, -1)
	if created == nil || len(pods) != 2 {
		t.Fatalf("the page has the secret %q and %d pods, want one and two", created, len(pods))
	}
	for _, pod := range pods {
		var env []string
		for _, m := range regexp.MustCompile(`{name: (NORIA_\w+), value: "?([^"}]+)`).FindAllStringSubmatch(pod, -1) {
			env = append(env, m[1]+"="+m[2])
		}
		if err := checkPod(t, env...); err != nil {
			t.Errorf("a pod with %q does not start: %v", env, err)
		}
		mount := regexp.MustCompile(`volumeMounts: \[{name: (\w+), mountPath: ([^,]+)`).FindStringSubmatch(pod)
		if mount == nil || !slices.Contains(env, "NORIA_CLUSTER_SECRET_FILE="+mount[2]+"/"+created[2]) ||
			!strings.Contains(pod, fmt.Sprintf("volumes: [{name: %s, secret: {secretName: %s}}]", mount[1], created[1])) {
			t.Errorf("the secret file is not the key %s of the secret %s:\n%s", created[2], created[1], pod)
		}
	}
}

func TestRatelimitListensOnPodIP(t *testing.T) {
	for env, want := range map[string]string{"POD_IP=10.1.2.3": "10.1.2.3:7946", "POD_IP=fd00::7": "[fd00::7]:7946"} {
		name, ip, _ := strings.Cut(env, "=")
		s, flags := settings.Settings{Join: []string{"dns://peers:7946"}}, pflag.NewFlagSet("", pflag.ContinueOnError)
		settings.Add(flags, &s)
		s.Join = []string{"dns://peers:7946"}
		if err := (&settings.EnvoyVariables{Env: map[string]string{name: ip}}).Apply(flags, &s); err != nil {
			t.Fatal(err)
		}
		if got := flags.Lookup("gossip").Value.String(); got != want {
			t.Errorf("%s: gossip listens at %s, want %s", env, got, want)
		}
	}
}
