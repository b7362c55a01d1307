package interop

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/policy/xds/xdstest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A headlessService resolves every name to a Deployment's pods, ready or not.
type headlessService struct {
	addr string

	mu  sync.Mutex
	ips []string // guarded by mu
}

func startHeadlessService(t *testing.T) *headlessService {
	t.Helper()
	packets, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h, up := &headlessService{addr: packets.LocalAddr().String()}, make(chan struct{})
	server := &dns.Server{PacketConn: packets, Handler: h, NotifyStartedFunc: func() { close(up) }}
	go func() { _ = server.ActivateAndServe() }() // returns after Shutdown
	<-up
	t.Cleanup(func() { _ = server.Shutdown() })
	return h
}

func (h *headlessService) setPods(pods []*pod) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ips = nil
	for _, p := range pods {
		h.ips = append(h.ips, p.ip)
	}
}

// ServeDNS implements dns.Handler.
func (h *headlessService) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := new(dns.Msg).SetReply(q)
	m.Authoritative = true
	if question := q.Question[0]; question.Qtype == dns.TypeA {
		for _, ip := range h.ips {
			m.Answer = append(m.Answer,
				&dns.A{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(ip)})
		}
	}
	_ = w.WriteMsg(m) // an error means that the pod is gone
}

// A pod is a replica with an IP address of its own, and the address of its readiness probe.
type pod struct {
	replica
	ip, probe string
}

// awaitReady blocks until p passes its readiness probe.
func (p *pod) awaitReady(t *testing.T) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); p.call("/healthcheck", "") != http.StatusOK; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s does not become ready, so the rolling update never ends:\n%s", p.name, p.process.Log)
		}
	}
}

// call sends body to a path of p, and returns the status, or 0 if there is no response.
func (p *pod) call(path, body string) int {
	res, err := (&http.Client{Timeout: hangTimeout}).Post("http://"+p.probe+path, "application/json", strings.NewReader(body))
	if err != nil {
		return 0
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, res.Body) // only the status matters
	return res.StatusCode
}

// members returns the number of members with which p became ready.
func (p *pod) members(t *testing.T) int {
	t.Helper()
	var line struct {
		Count int `json:"member_count"`
	}
	if err := json.Unmarshal([]byte(p.process.FindLine(1, `"msg":"serving"`)), &line); err != nil {
		t.Fatal(err)
	}
	return line.Count
}

func grpcAddrsOf(pods []*pod) (addrs []string) {
	for _, p := range pods {
		addrs = append(addrs, p.grpc)
	}
	return addrs
}

// The migration in docs/tasks/envoy-gateway.md completes as a rolling update. Envoy is served
// throughout, and the new pods form one cluster even if they start simultaneously. Like Envoy's own
// service, an old pod has a closed gossip port.
func TestEnvoyGatewaySwap(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	if runtime.GOOS != "linux" {
		testtier.Missing(t, "pods need several loopback addresses")
	}
	findEnvoy(t)
	for _, c := range []struct{ replicas, surge int }{{1, 1}, {3, 1}, {2, 2}} {
		t.Run(fmt.Sprintf("%d replicas by %d", c.replicas, c.surge), func(t *testing.T) {
			t.Parallel()
			testSwap(t, c.replicas, c.surge)
		})
	}
}

func testSwap(t *testing.T, replicas, surge int) {
	dir, server := gatewayCerts(t)
	plane := xdstest.Start(t, "127.0.0.1:0", grpc.Creds(server))
	plane.Push(t, xdstest.EnvoyGateway, "1", xdstest.GatewayLimits(3)...)
	service, gossip := startHeadlessService(t), endpointOf(t, harness.FreeAddr(t)).Port
	var pods []*pod // the old ones come first
	made := 0
	add := func(count int, isNew bool) {
		for range count {
			made++
			p := &pod{
				replica{name: fmt.Sprint("pod-", made), grpc: harness.FreeAddr(t), gossip: "127.0.0.1:0"},
				fmt.Sprint("127.0.0.", 1+made), harness.FreeAddr(t),
			}
			added := []string{"PORT=" + endpointOf(t, p.probe).Port, "NORIA_NODE_DRAIN_DELAY=0s"}
			if isNew {
				p.gossip = net.JoinHostPort(p.ip, gossip)
				added = append(added, "NORIA_CLUSTER_JOIN=dns://envoy-ratelimit-peers.test:"+gossip, "NORIA_CLUSTER_DNS="+service.addr)
			}
			pods = append(pods, p)
			service.setPods(pods)
			p.start(t, plane, dir, added...)
		}
		for _, p := range pods[len(pods)-count:] {
			p.awaitReady(t)
			plane.Accepted(t, "1")
		}
	}
	add(replicas, false)
	e := startEnvoy(t, &envoy{
		Domain: xdstest.Listener, CA: filepath.Join(dir, "ca.crt"), RateLimits: perUser,
		Listeners: []listener{
			{Name: "http", Fields: []string{"timeout: 30s", "failure_mode_deny: true", "enable_x_ratelimit_headers: DRAFT_VERSION_03"}},
		},
	}, grpcAddrsOf(pods)...)

	early := fmt.Sprintf(`{"domain":%q,"descriptors":[{"entries":[{"key":%[2]q,"value":%[2]q},{"key":"rule-0-match-0","value":"early"}]}]}`,
		xdstest.Listener, xdstest.Route)
	for swapped := 0; swapped < replicas; swapped += surge {
		add(surge, true)
		for i, p := range pods[len(pods)-surge:] {
			if got := p.members(t); got != swapped+surge {
				t.Errorf("%s is ready with %d members, want %d", p.name, got, swapped+surge)
			}
			if status := p.call("/json", early); status != http.StatusOK {
				t.Errorf("request %d of 3 got %d by %s", swapped+i+1, status, p.name)
			}
		}
		old := slices.Clone(pods[:surge])
		pods = pods[surge:]
		e.setEndpoints(t, grpcAddrsOf(pods)...)
		e.awaitHealthy(t, grpcAddrsOf(pods)...)
		for _, p := range old {
			p.process.Stop()
			e.awaitDropped(t, p.grpc)
		}
		service.setPods(pods)
		e.want(t, "during the swap", "http", fmt.Sprint("user-", swapped), 200, 200, 200)
	}
	for _, p := range pods {
		wantNoneLost(t, p.process.Log)
	}
	e.want(t, "after the swap", "http", "alice", 200, 200, 200, 429, 429, 429)
	e.want(t, "after one request at each new pod", "http", "early", append(slices.Repeat([]int{200}, 3-replicas), 429, 429, 429)...)
}
