package interop

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// descriptors configures Envoy's rate limit service.
const descriptors = `
domain: shop
descriptors:
  - key: user
    rate_limit: {name: per-user, unit: hour, requests_per_unit: %d}
  - key: sale
    rate_limit: {name: sale, unit: hour, requests_per_unit: 1000}
`

// shouldRateLimit is the method that Envoy calls.
const shouldRateLimit = "envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit"

// tool finds a program that "make tool-NAME" installs, or skips the test. The Makefile sets
// variable, so that make never skips it.
func tool(t *testing.T, name, variable string) string {
	t.Helper()
	if path := os.Getenv(variable); path != "" {
		return path
	}
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(root, ".tools", name)
	if _, err := os.Stat(path); err == nil {
		return path
	}
	if path, err = exec.LookPath(name); err != nil {
		testtier.Missing(t, `%s is not installed: "make tool-%[1]s" installs it, "make interop" does so too`, name)
	}
	return path
}

// startRLSCluster also returns the configuration directory.
func startRLSCluster(t *testing.T) (*harness.Fleet, string) {
	t.Helper()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "shop.yaml"), fmt.Sprintf(descriptors, 3))
	return harness.Start(t, 3, harness.Options{Args: []string{"--rls-config", dir}}), dir
}

// An rlsResponse is grpcurl's output.
type rlsResponse struct {
	OverallCode string `json:"overallCode"`
	Statuses    []struct {
		Code           string `json:"code"`
		LimitRemaining int    `json:"limitRemaining"`
		CurrentLimit   struct {
			Name            string `json:"name"`
			RequestsPerUnit int    `json:"requestsPerUnit"`
		} `json:"currentLimit"`
		DurationUntilReset string `json:"durationUntilReset"`
	} `json:"statuses"`
	ResponseHeadersToAdd []struct{ Key, Value string } `json:"responseHeadersToAdd"`
}

// header returns a header that the proxy has to add.
func (v *rlsResponse) header(name string) string {
	for _, h := range v.ResponseHeadersToAdd {
		if h.Key == name {
			return h.Value
		}
	}
	return ""
}

// grpcurl finds the service by reflection and calls it.
func grpcurl(t *testing.T, program string, n *harness.Node, descriptor string) rlsResponse {
	t.Helper()
	out := run(t, program, "-plaintext", "-emit-defaults", "-d", `{"domain":"shop","descriptors":[`+descriptor+`]}`,
		n.Addr.GRPC, shouldRateLimit)
	var v rlsResponse
	if err := json.Unmarshal(out, &v); err != nil || len(v.Statuses) != 1 {
		t.Fatalf("grpcurl printed %s, %v, want a status", out, err)
	}
	return v
}

// user returns the descriptor of a user. The second argument has further JSON fields, and may be empty.
func user(name, more string) string {
	return `{"entries":[{"key":"user","value":"` + name + `"}]` + more + `}`
}

// Envoy's protocol supports denial headers, refunds, failover and reloads.
func TestRLSByGrpcurl(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	program := tool(t, "grpcurl", "E2E_GRPCURL")
	fleet, dir := startRLSCluster(t)
	a := fleet.Node("a")
	for i := range 3 {
		if v := grpcurl(t, program, fleet.Alive()[i], user("alice", "")); v.OverallCode != "OK" || v.Statuses[0].LimitRemaining != 2-i {
			t.Errorf("request %d: %+v, want OK and %d left", i, v, 2-i)
		}
	}
	denied := func(when string) {
		t.Helper()
		v := grpcurl(t, program, a, user("alice", ""))
		after, err := strconv.Atoi(v.header("Retry-After"))
		if v.OverallCode != "OVER_LIMIT" || v.Statuses[0].CurrentLimit.Name != "per-user" ||
			v.header("X-RateLimit-Type") == "" || err != nil || after < 1 || after > 3600 {
			t.Errorf("%s: %+v, want OVER_LIMIT by per-user, with Retry-After and X-RateLimit-Type", when, v)
		}
	}
	denied("the fourth request")

	fleet.Node("b").Kill()
	fleet.WaitAgreed()
	denied("after a node died")

	if v := grpcurl(t, program, a, user("alice", `,"hitsAddend":2,"isNegativeHits":true`)); v.OverallCode != "OK" ||
		v.Statuses[0].LimitRemaining != 2 {
		t.Errorf("a refund of two: %+v, want OK and 2 left", v)
	}
	if v := grpcurl(t, program, fleet.Node("c"), user("alice", "")); v.OverallCode != "OK" {
		t.Errorf("after a refund of two: %+v, want OK", v)
	}

	write(t, filepath.Join(dir, "shop.yaml"), fmt.Sprintf(descriptors, 300))
	for deadline := time.Now().Add(hangTimeout); ; time.Sleep(50 * time.Millisecond) {
		v := grpcurl(t, program, a, user("bob", `,"hitsAddend":0`))
		if v.Statuses[0].CurrentLimit.RequestsPerUnit == 300 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%v after the file changed: %+v, want a limit of 300", hangTimeout, v)
		}
	}
}

type ghzReport struct {
	Count                  int            `json:"count"`
	StatusCodeDistribution map[string]int `json:"statusCodeDistribution"`
	ErrorDistribution      map[string]int `json:"errorDistribution"`
	err                    error
}

// withoutRetries drops gRPC's transparent retries, which ghz counts as calls. They occur when a
// node makes clients reconnect after a join.
func (c ghzReport) withoutRetries() ghzReport {
	const draining = "rpc error: code = Unavailable desc = the connection is draining"
	c.Count -= c.ErrorDistribution[draining]
	delete(c.ErrorDistribution, draining)
	return c
}

// ghz makes many calls for one key in the background, and sends the report on the returned channel.
func ghz(ctx context.Context, program string, n *harness.Node, calls int) <-chan ghzReport {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	cmd := exec.CommandContext(ctx, program, "--insecure", "--call", shouldRateLimit, "--total", strconv.Itoa(calls), "--concurrency", "8",
		"--connections", "2", "--timeout", "10s", "--format", "json",
		"--data", `{"domain":"shop","descriptors":[{"entries":[{"key":"sale","value":"today"}]}]}`, n.Addr.GRPC)
	came := make(chan ghzReport, 1)
	go func() {
		defer cancel()
		var c ghzReport
		out, err := cmd.Output()
		if err == nil {
			err = json.Unmarshal(out, &c)
		}
		if err != nil {
			c.err = fmt.Errorf("%w: it printed %.500s", err, out)
		}
		came <- c.withoutRetries()
	}()
	return came
}

// hits returns how many hits of the limit sale had the given result, by a node's metrics.
func hits(t *testing.T, n *harness.Node, result string) int {
	t.Helper()
	res, err := http.Get("http://" + n.Addr.Admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	page, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(page), "\n") {
		if strings.HasPrefix(line, "noria_rls_hits_total{") && strings.Contains(line, `"`+result+`"`) && strings.Contains(line, "sale") {
			if m := regexp.MustCompile(` ([0-9.e+]+)$`).FindStringSubmatch(line); m != nil {
				count, err := strconv.ParseFloat(m[1], 64)
				if err != nil {
					t.Fatal(err)
				}
				return int(count)
			}
		}
	}
	return 0
}

// Every call gets a response while a node dies. Only its last admissions may exceed the limit, and
// its unused leases count as spent.
func TestRLSByGhz(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	program := tool(t, "ghz", "E2E_GHZ")
	fleet, _ := startRLSCluster(t)
	a, b := fleet.Node("a"), fleet.Node("b")
	const calls, limit = 2000, 1000
	done := ghz(t.Context(), program, a, calls)
	killed := false
	for deadline := time.Now().Add(hangTimeout); len(done) == 0 && !killed &&
		time.Now().Before(deadline); time.Sleep(2 * time.Millisecond) {
		if hits(t, a, "ok") >= limit/3 {
			b.Signal(syscall.SIGKILL)
			killed = true
		}
	}
	c := <-done
	if c.err != nil {
		t.Fatal(c.err)
	}
	if !killed {
		t.Error("the node was not killed while ghz ran")
	}
	b.Wait()
	if c.Count != calls || c.StatusCodeDistribution["OK"] != calls || len(c.ErrorDistribution) > 0 {
		t.Errorf("%+v, want %d responses and no error", c, calls)
	}
	fleet.WaitAgreed()
	if c := <-ghz(t.Context(), program, a, calls); c.err != nil || c.StatusCodeDistribution["OK"] != calls { // uses up the remaining tokens
		t.Errorf("after the node died: %+v, want %d responses", c, calls)
	}
	allowed, over := hits(t, a, "ok"), hits(t, a, "over")
	t.Logf("%d allowed, %d over the limit", allowed, over)
	if allowed+over != 2*calls || allowed > limit+limit/4 || allowed < limit/2 {
		t.Errorf("%d allowed and %d over the limit of %d calls, want %d and not much more", allowed, over, 2*calls, limit)
	}
}
