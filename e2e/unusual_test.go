package e2e

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	envoypb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/gubernatorpb"
)

// unusualSizes includes bucket sizes that overflow 31 bits, 32 bits and a float's mantissa.
func unusualSizes() []int64 { return []int64{0, 3, 3e9, 6e9, 9e13, 9e16} }

// unusualKeys prefixes an 8-byte tag. Adjacent keys differ only at the end.
func unusualKeys(tag string) (keys []string) {
	for _, rest := range []string{
		"", " ", " a b\t\r\n", "\x00", "\x00\x00", `{"}*?%2F/../#`, "ключ🔑", "\xff", "\xfe", "\xed\xa0\x80",
		strings.Repeat("k", 504), strings.Repeat("k", 505), strings.Repeat("k", 4000) + "1", strings.Repeat("k", 4000) + "2",
	} {
		keys = append(keys, tag+rest)
	}
	return keys
}

// startAllPorts starts nodes configured for everyPort, and connects to the first.
func startAllPorts(t *testing.T, nodes int, args ...string) (*harness.Node, *grpc.ClientConn) {
	t.Helper()
	rules := t.TempDir()
	writeFile(t, filepath.Join(rules, "d.yaml"),
		"{domain: d, algorithm: fixed_window, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 1}}]}")
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(up.Close)
	limits := "  traffic: {unit: bytes, limit: quota 5000000000}\n"
	routes := fmt.Sprintf("  upload: {path: /upload, max_body: 10000000000, upstreams: [%q], limits: [traffic]}\n", up.URL)
	for _, size := range unusualSizes() {
		limits += fmt.Sprintf("  size%d: {key: query.key, limit: %s}\n", size, quotaOf(size))
		routes += fmt.Sprintf("  size%d: {path: /%[1]d, upstreams: [%q], limits: [size%[1]d]}\n", size, up.URL)
	}
	config := policyFile(t, "trusted_proxies: [127.0.0.0/8]\nlimits:\n"+limits+"routes:\n"+routes)
	args = append(args, "--rls-config", rules, "--config", config, "--redis", "127.0.0.1:0")
	n := harness.Start(t, nodes, harness.Options{Args: args}).Node("a")
	conn, err := grpc.NewClient("passthrough:///"+n.Addr.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return n, conn
}

// Every port must decide on any key and limit that its protocol can carry, because many clients
// fail open. With two nodes, half of the keys are forwarded.
func TestUnusualKeysAndLimitsAtEveryPort(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	n, conn := startAllPorts(t, 2)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for i, p := range everyPort(n, conn) {
		for k, size := range unusualSizes() {
			if p.maxSize > 0 && size > p.maxSize {
				continue
			}
			for _, key := range unusualKeys(fmt.Sprintf("%03d/%03d/", i, k)) {
				if (p.maxKey == 0 || len(key) <= p.maxKey) && (!p.textOnly || utf8.ValidString(key)) {
					spendThirds(ctx, t, p, key, size)
				}
			}
		}
		if _, err := p.take(ctx, "", 3, 1); err != nil && !p.textOnly {
			t.Errorf("%s, the empty key: %v", p.name, err)
		}
	}
	if status := announceUpload(t, n.Addr.HTTP, 5e9+1); status != http.StatusTooManyRequests {
		t.Errorf("an upload of more than the quota of 5 GB: status %d, want 429", status)
	}
	// the empty key at the API and at Gubernator's
	if failed := metric(t, n, `noria_check_errors_total{code="InvalidArgument"`); failed != 4 {
		t.Errorf("%v requests got no decision, want 4", failed)
	}
}

// spendThirds requests a third of key's bucket, at least one token, four times.
func spendThirds(ctx context.Context, t *testing.T, p clientPort, key string, size int64) {
	t.Helper()
	for i := range 4 {
		want := size > 0 && (i < 3 || p.costOne && size > 3)
		if allowed, err := p.take(ctx, key, size, max(size/3, 1)); err != nil || allowed != want {
			t.Errorf("%s, key %.40q of %d bytes, %d tokens, request %d: allowed %t, %.300v; want %t",
				p.name, key, len(key), size, i+1, allowed, err, want)
			return
		}
	}
}

// announceUpload sends only the headers of an upload, and returns the status.
func announceUpload(t *testing.T, addr string, length int64) int {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = fmt.Fprintf(conn, "PUT /upload HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n", length)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestErrorsAreReportedAtEveryPort(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	n, conn := startAllPorts(t, 1)
	post := func(path, body string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := postForDecision(ctx, "http://"+n.Addr.API+path, body, "")
			return err
		}
	}
	redis := func(words ...any) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := callRedis(ctx, n.Addr.Redis, words...)
			return err
		}
	}
	take := func(f takeFunc, key string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := f(ctx, key, 3, 1)
			return err
		}
	}
	for _, c := range []struct {
		way     string
		request func(context.Context) error
	}{
		{"http", post("/v1/check", `{"key":"k","limit":"1/fortnight"}`)},
		{"http", post("/v1/reserve", `{"key":"k"`)},
		{"http", post("/v1/check", `{"checks":[{"key":"k","limit":"1/s"},{"key":"k","limit":"2/s"}]}`)},
		{"http", post("/v1/chek", `{"key":"k","limit":"1/s"}`)},
		{"grpc", take(takeByAPI(n.GRPC()), "")},
		{"auth", post("/v1/auth/misspelled", "")},
		{"auth", post("/v1/auth/size3?deny=500", "")},
		{"gubernator", take(takeByGubernator(conn, gubernatorpb.Algorithm_TOKEN_BUCKET), "")},
		{"gubernator", take(takeByGubernator(conn, 7), "k")},
		{"gubernator", post("/v1/GetRateLimits", "{")},
		{"rls", post("/json", "{")},
		{"redis", redis("HINCRBY", "k", "f", 1)},
		{"redis", redis("EVAL", "return 1", 0)},
	} {
		expectReported(t, n, c.way, c.request)
	}
}

// Envoy fails open by default, so operators must see these errors.
func TestWrongTokensAreReported(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	writeFile(t, tokens, "envoy "+strings.Repeat("7f3a9c", 6)+"\n")
	n := harness.Serve(t, "a", nil, nil, "--api-token-file", tokens, "--redis", "127.0.0.1:0")
	n.WaitReady()
	conn, err := grpc.NewClient("passthrough:///"+n.Addr.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	expectReported(t, n, "http", func(ctx context.Context) error {
		_, err := takeByAPI(n.HTTP())(ctx, "k", 3, 1)
		return err
	})
	expectReported(t, n, "grpc", func(ctx context.Context) error {
		_, err := takeByGubernator(conn, gubernatorpb.Algorithm_TOKEN_BUCKET)(ctx, "k", 3, 1)
		return err
	})
	expectReported(t, n, "redis", func(ctx context.Context) error {
		_, err := callRedis(ctx, n.Addr.Redis, "CL.THROTTLE", "k", 2, 1, 60)
		return err
	})
}

func TestEnvoyWithoutRulesIsReported(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	n := harness.Serve(t, "a", nil, nil)
	n.WaitReady()
	conn, err := grpc.NewClient("passthrough:///"+n.Addr.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	expectReported(t, n, "grpc", func(ctx context.Context) error {
		_, err := envoypb.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx, envoyRequest("k", 3, 1))
		return err
	})
	n.FindLine(1, "check failed without a decision", "--rls-config")
}

// expectReported sends twice. Both errors must be counted, and one logged with the protocol in "way".
func expectReported(t *testing.T, n *harness.Node, way string, send func(context.Context) error) {
	t.Helper()
	line := []string{`"msg":"check failed without a decision"`, `"way":"` + way + `"`}
	logged := func() (count int) {
		for _, l := range n.Log.Lines() {
			if strings.Contains(l, line[0]) && strings.Contains(l, line[1]) {
				count++
			}
		}
		return count
	}
	counted, lines := metric(t, n, "noria_check_errors_total"), logged()
	var err error
	for range 2 {
		if err = send(t.Context()); err == nil {
			t.Fatalf("%s: a request got a decision, want an error", way)
		}
	}
	if more := metric(t, n, "noria_check_errors_total") - counted; more != 2 {
		t.Errorf("%s, %v: %v errors were counted, want 2", way, err, more)
		return
	}
	n.FindLine(lines+1, line...)
}
