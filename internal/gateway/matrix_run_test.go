package gateway_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// matrixShared is what all combinations use.
type matrixShared struct {
	fleet       *noria.Fleet
	certificate *tls.Config
	caFile      string
}

func newMatrixShared(t *testing.T, fleet *noria.Fleet) matrixShared {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.1.0.1:0")
	if err != nil {
		testtier.Missing(t, "the matrix needs all of 127.0.0.0/8 on the loopback interface: %v", err)
	}
	_ = l.Close()
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	caFile := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return matrixShared{fleet, &tls.Config{Certificates: s.TLS.Certificates, NextProtos: []string{"h2", "http/1.1"}}, caFile}
}

// A matrixRun is one combination in progress.
type matrixRun struct {
	*faultyUpstream
	matrixShared
	t       *testing.T
	number  int
	gateway *gateway.Gateway
	front   string          // the gateway's address
	http2   *http.Transport // has one connection
	log     *syncBuffer
}

// The hosts of the routes, which differ only in their timeouts and limits.
const patientRoute, impatientRoute, spentRoute = "patient", "impatient", "spent"

func runCombination(t *testing.T, shared matrixShared, c combination, number int, random *rand.Rand) {
	t.Helper()
	statuses := []int{500, 502, 504}
	if c.has(overloaded) {
		statuses = []int{503, 529}
	}
	r := &matrixRun{matrixShared: shared, t: t, number: number, log: new(syncBuffer), faultyUpstream: &faultyUpstream{
		combination: c, variant: random.IntN(6), status: statuses[random.IntN(len(statuses))],
		reached: make(chan struct{}, 1), recovered: make(chan struct{}), ended: t.Context().Done(), runs: map[string]int{},
	}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("variant %d, status %d; the gateway's log:\n%s", r.variant, r.status, r.log)
		}
	})
	r.start(t, number, shared.certificate)
	r.startGateway()
	r.beginFault()
	r.checkSubject()
	if r.has(hangsUnread, hangsAfterReading) {
		r.checkTimeout()
	}
	r.checkReleased()
}

func (r *matrixRun) policy(generation int) *policy.Policy {
	scheme := map[string]string{http1Upstream: "http", h2cUpstream: "h2c", h2TLS: "https"}[r.combination[5]]
	_, port, _ := net.SplitHostPort(r.addresses[0])
	hosts := map[string][]string{byAddress: r.addresses, byName: {"first.test:" + port, "second.test:" + port}, byAllAddresses: {"both.test:" + port}}[r.combination[7]]
	fields := fmt.Sprintf(`upstreams: [%s://%s], all_addresses: %t, headers: {Authorization: key-%d}`,
		scheme, strings.Join(hosts[:min(len(hosts), len(r.addresses))], ", "+scheme+"://"), r.has(byAllAddresses), generation)
	limits, optional := "slots#", ""
	for _, option := range [][2]string{
		{h2TLS, fmt.Sprintf("upstream_tls: {ca: %q, name: example.com}", r.caFile)},
		{withoutRetries, "retries: 0"},
		{scheduled, "scheduler: fair#"},
		{llmRoute, "kind: openai, llm: {unmetered: allow, calls: all}"},
		{mcpRoute, "kind: mcp, mcp: {unmetered: allow}"},
	} {
		if r.has(option[0]) {
			fields += ", " + option[1]
		}
	}
	if r.has(llmRoute) {
		limits, optional = limits+", tokens#", "  tokens#: {unit: llm_tokens, limit: 1000000000/m}\n"
	}
	turns := 100
	if r.has(reload) {
		turns = 1 // the subject may wait in the queue
	}
	if r.has(scheduled) {
		optional += fmt.Sprintf("  turns#: {unit: concurrency, limit: %d}\nschedulers: {fair#: {limits: [turns#], tenant: header.X-Request}}", turns)
	}
	return parse(r.t, strings.ReplaceAll(fmt.Sprintf(`
limits:
  slots#: {unit: concurrency, limit: 100}
  once#: {limit: quota 1}
%[3]s
routes:
  patient: {hosts: patient, %[1]s, limits: [%[2]s], timeout: 1h, read_timeout: 1h, queue: {wait: 10m}}
  impatient: {hosts: impatient, %[1]s, limits: [%[2]s], timeout: 200ms, queue: {wait: 300ms}}
  spent: {hosts: spent, %[1]s, limits: [once#]}
`, fields, limits, optional), "#", fmt.Sprint(r.number)))
}

// startGateway labels the gateway's goroutines, and expects that none outlives the test.
func (r *matrixRun) startGateway() {
	t := r.t
	config := gateway.Config{
		Policy: r.policy(0), Limiter: r.fleet.Node(), Node: r.fleet.Node(), Resolve: r.resolve,
		Logger: slog.New(slog.NewTextHandler(r.log, nil)),
	}
	if r.has(servFail, nxDomain) {
		gateway.ShortenIntervals(&config, 20*time.Millisecond)
	}
	var err error
	if r.gateway, err = gateway.New(config); err != nil {
		t.Fatal(err)
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r.front, r.http2 = l.Addr().String(), &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	r.http2.Protocols.SetUnencryptedHTTP2(true)
	server, stopped := gateway.NewServer(r.gateway, config.Logger), make(chan struct{})
	pprof.Do(t.Context(), pprof.Labels("combination", t.Name()), func(ctx context.Context) {
		go func() { _ = server.Serve(l) }()
		go func() { defer close(stopped); _ = r.gateway.Run(ctx) }()
	})
	t.Cleanup(func() {
		_ = server.Close()
		r.http2.CloseIdleConnections()
		<-stopped
	})
	if r.has(byAllAddresses) {
		r.await("the addresses of all routes", func() bool { return r.hasAddressChanges(1) })
	}
}

// hasAddressChanges reports whether each of the three routes has had n changes.
func (r *matrixRun) hasAddressChanges(n int) bool {
	return strings.Count(r.log.String(), "upstream addresses changed") >= 3*n
}

// await polls until a condition holds.
func (r *matrixRun) await(what string, holds func() bool) {
	r.t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(*matrixHang); !holds(); <-tick.C {
		if time.Now().After(deadline) {
			r.t.Fatalf("gave up waiting for %s; the requests' goroutines:\n%s", what, r.requestGoroutines())
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// finish waits for the end of q.
func (r *matrixRun) finish(q *matrixRequest) *matrixRequest {
	r.t.Helper()
	select {
	case <-q.done:
	case <-time.After(*matrixHang):
		r.t.Fatalf("the request %s hangs; the requests' goroutines:\n%s", q.Header.Get("X-Request"), r.requestGoroutines())
	}
	return q
}

func (r *matrixRun) probe(name, route string) *matrixRequest {
	r.t.Helper()
	return r.finish(r.send(r.newRequest(name, postRequest, route)))
}

// isUnreachable reports whether no server can get a request.
func (r *matrixRun) isUnreachable() bool {
	return r.has(nxDomain) || r.has(refusal) && r.has(singleServer)
}

// subjectRoute returns the impatient route only where a request may wait until a timeout.
func (r *matrixRun) subjectRoute() string {
	isLeaveNoticed := !r.has(llmRoute) && !(r.has(http1Client) && r.has(largeUpload, chunkedPost, malformed))
	switch {
	case r.has(limited):
		return spentRoute
	case r.isUnreachable() && r.has(scheduled), r.has(clientLeaves) && r.has(hangsUnread, hangsAfterReading) && !isLeaveNoticed:
		return impatientRoute
	}
	return patientRoute
}

func (r *matrixRun) beginFault() {
	switch {
	case r.has(reset) && (r.variant < 4 || r.has(emptyPost)): // net/http resends only on a connection that it has reused
		r.checkBystanders("before")
	case r.has(goAway):
		r.rejectedConns.Store(int64(1 + r.variant/4))
	case r.has(protocolError):
		r.rejectedConns.Store(1)
	case r.has(limited):
		if q := r.probe("first", spentRoute); q.err != nil {
			r.t.Fatalf("the first request within the limit: %v", q.err)
		}
	case r.has(servFail, nxDomain):
		r.breakNameServer()
	}
}

// breakNameServer returns once the gateway has met the fault, and replaced its connections.
func (r *matrixRun) breakNameServer() {
	r.await("a lookup of each name", func() bool {
		if q := r.probe("warm", patientRoute); q.err != nil {
			r.t.Fatalf("before the fault: %v", q.err)
		}
		return r.runsOf("warm") >= 4
	})
	r.lookupErr.Store(&net.DNSError{Err: "injected", IsTemporary: r.has(servFail), IsNotFound: r.has(nxDomain)})
	lookups, conns, failures := r.lookups.Load(), r.conns.Load(), 0
	r.await("the fault to take effect", func() bool {
		if r.has(nxDomain) {
			runs, q := r.runsOf("probe"), r.probe("probe", impatientRoute)
			failures++
			if q.status == http.StatusGatewayTimeout || r.runsOf("probe") > runs {
				failures = 0
			}
			return failures >= 5 && (!r.has(byAllAddresses) || r.hasAddressChanges(2))
		}
		if q := r.probe("probe", patientRoute); q.err != nil {
			r.t.Fatalf("while the name server fails: %v", q.err)
		}
		return r.lookups.Load() > lookups+6 && r.conns.Load() > conns+1
	})
}

// checkSubject sends the subject into the fault, and other requests beside it.
func (r *matrixRun) checkSubject() {
	var running *matrixRequest
	if r.has(reload) && r.has(scheduled) && r.variant%2 == 0 { // it takes the only turn
		running = r.send(r.newRequest("subject-ahead", postRequest, patientRoute))
		r.await("the request ahead", func() bool { return len(r.reached) > 0 })
	}
	q := r.send(r.newRequest("subject", r.combination[1], r.subjectRoute()))
	hasLeft := r.has(clientLeaves)
	if !hasLeft || !r.isUnreachable() {
		r.await("the fault", func() bool { return len(r.reached) > 0 || isClosed(q.done) })
	}
	isHung := r.has(hangsUnread, hangsAfterReading)
	if isHung || r.has(reload) {
		sent, unchanged := int64(-1), 0
		r.await("the upload to stall", func() bool {
			if unchanged++; q.sent.Load() != sent {
				sent, unchanged = q.sent.Load(), 0
			}
			return unchanged == 5
		})
	}
	switch {
	case isHung:
		r.checkBystanders("beside")
	case r.has(reload):
		if err := r.gateway.Use(r.policy(1)); err != nil {
			r.t.Fatal(err)
		}
	}
	if hasLeft {
		q.leave()
		r.finish(q)
	}
	if hasLeft && isHung {
		r.checkReleased()
	}
	close(r.recovered)
	if r.finish(q); running != nil && r.finish(running).err != nil {
		r.t.Errorf("a request that ran during a reload: %v", running.err)
	}
	r.checkReleased() // no further run can begin
	r.checkRuns(q)
	if !hasLeft {
		r.checkResponse(q)
	}
	// A connection that the subject has not used may still reject the next stream.
	if r.runsOf("subject") > 0 || !r.has(goAway, protocolError) || r.has(goAway) && r.has(withRetries) {
		r.checkBystanders("after")
	}
}

// checkBystanders sends a request for each server.
func (r *matrixRun) checkBystanders(when string) {
	if r.isUnreachable() || r.has(refusal) && r.has(withoutRetries) {
		return
	}
	for i := range r.addresses {
		name := fmt.Sprint("bystander-", when, i)
		if q := r.probe(name, patientRoute); q.err != nil || r.runsOf(name) != 1 {
			r.t.Errorf("a request %s the subject ran %d times: %v", when, r.runsOf(name), q.err)
		}
	}
}

// isIdempotent follows the table of retries in the manual.
func (r *matrixRun) isIdempotent() bool {
	return r.has(getRequest, keyedPost, upgradeRequest, llmRoute)
}

func (r *matrixRun) checkRuns(q *matrixRequest) {
	most := 1
	switch {
	case r.isUnreachable(), r.has(limited):
		most = 0
	case r.has(goAway) && r.has(withoutRetries) && r.has(httpRoute, mcpRoute) && r.has(postRequest, chunkedPost, grpcCall):
		most = 0
	case r.has(reset) && r.has(http1Upstream) && r.isIdempotent(): // its connection may have gone stale
		most = 2
	case r.has(withRetries) && (r.isIdempotent() || r.has(throttles) && r.has(scheduled)):
		most = 2
	}
	if name := q.Header.Get("X-Request"); r.runsOf(name) > most {
		r.t.Errorf("the request %s ran %d times, want at most %d; its result: %v", name, r.runsOf(name), most, q.err)
	}
}

// checkResponse expects that the subject is served wherever the manual says so.
func (r *matrixRun) checkResponse(q *matrixRequest) {
	canResend := r.has(withRetries) && (!r.has(largeUpload) || !r.has(httpRoute))
	var mustServe bool
	switch r.combination[0] {
	case noFault, servFail, reload, hangsUnread, hangsAfterReading:
		mustServe = true
	case refusal:
		mustServe = r.has(secondServer) && r.has(withRetries)
	case goAway:
		mustServe = canResend || r.has(getRequest, emptyPost)
	case reset, protocolError:
		mustServe = canResend && r.isIdempotent() && !r.has(upgradeRequest)
	case throttles:
		mustServe = canResend && (r.has(scheduled) && !r.has(largeUpload) || r.has(secondServer) && r.isIdempotent())
	case fails, overloaded:
		mustServe = canResend && r.has(secondServer) && r.isIdempotent() && !r.has(upgradeRequest) && r.status != http.StatusGatewayTimeout
	}
	switch {
	case r.has(malformed):
	case mustServe && q.err != nil:
		r.t.Errorf("the subject was not served: %v", q.err)
	case q.status == 0:
		r.t.Errorf("the subject got no response: %v", q.err)
	case r.has(limited) && q.status != http.StatusTooManyRequests && !strings.Contains(fmt.Sprint(q.err), "gRPC status 8") &&
		!(r.has(mcpRoute) && r.has(getRequest)): // opening the server's stream is free
		r.t.Errorf("beyond the limit, the subject got %v", q.err)
	}
}

// checkTimeout sends the subject again, to a server that never recovers.
func (r *matrixRun) checkTimeout() {
	q := r.finish(r.send(r.newRequest("subject-again", r.combination[1], impatientRoute)))
	r.checkReleased()
	r.checkRuns(q)
	if q.status == 0 && !r.has(malformed) {
		r.t.Errorf("a request to a hung server got no response: %v", q.err)
	}
}

// checkReleased waits until no request holds anything.
func (r *matrixRun) checkReleased() {
	r.t.Helper()
	r.await("reservations and buffers to be released", func() bool {
		s := r.gateway.Stats()
		return s.Held == 0 && s.Unsettled == 0 && s.BodyMemory == 0 && s.BodyFiles == 0
	})
	r.await("the requests' goroutines to end", func() bool { return r.requestGoroutines() == "" })
}

// requestGoroutines returns the stacks of the gateway's goroutines that work for a request.
func (r *matrixRun) requestGoroutines() string {
	var profile bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1)
	var found strings.Builder
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		isOwn := strings.Contains(stack, fmt.Sprintf(`"combination":%q`, r.t.Name()))
		for _, function := range []string{"(*Gateway).ServeHTTP", "internal/body.", "httputil.", "(*Request).write", ").doRequest"} {
			if isOwn && strings.Contains(stack, function) {
				found.WriteString(stack + "\n\n")
				break
			}
		}
	}
	return found.String()
}
