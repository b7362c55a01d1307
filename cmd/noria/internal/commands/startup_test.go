package commands

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A gateway that has not joined yet holds a request until it has. Meanwhile its probes respond, and
// the load shedder does not count the request.
func TestStartingGatewayHoldsRequests(t *testing.T) {
	testtier.Realtime(t)
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer up.Close()
	addrs := unusedAddrs(t, 3)
	seed, gateway, admin := addrs[0], addrs[1], addrs[2]
	joiner := start(t, nil, append([]string{"serve"}, withFreePorts(
		"--name", "b", "--upstream", up.URL, "--join", seed, "--http", gateway, "--admin", admin, "--max-calls", "2")...)...)
	joiner.waitLine(joiner.err, `"msg":"listening"`)

	statuses := make(chan int, 2)
	for range 2 {
		go func() {
			res, err := http.Post("http://"+gateway, "text/plain", strings.NewReader("order"))
			if err != nil {
				statuses <- 0
				return
			}
			res.Body.Close()
			statuses <- res.StatusCode
		}()
	}
	if got := <-statuses; got != http.StatusServiceUnavailable { // there is room for one, so the other one is waiting
		t.Fatalf("the request beyond the bound gets %d, want 503", got)
	}
	for path, want := range map[string]int{"/healthz": http.StatusOK, "/readyz": http.StatusServiceUnavailable} {
		if got, body := fetch(t, "http://"+admin+path); got != want {
			t.Errorf("%s says %d %s, want %d", path, got, body, want)
		}
	}
	if _, page := fetch(t, "http://"+admin+"/metrics"); !strings.Contains(page, "\nnoria_calls_under_way 0\n") {
		t.Errorf("the waiting request counts as load:\n%s", page)
	}
	serveNode(t, "--name", "a", "--upstream", up.URL, "--gossip", seed)
	if got := <-statuses; got != http.StatusOK {
		t.Errorf("the held request gets %d, want 200", got)
	}
}

// unusedAddrs returns n different loopback addresses on which nothing listens.
func unusedAddrs(t *testing.T, n int) (addrs []string) {
	t.Helper()
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		addrs = append(addrs, l.Addr().String())
	}
	return addrs
}
