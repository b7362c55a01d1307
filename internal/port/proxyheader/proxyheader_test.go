package proxyheader

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/pires/go-proxyproto"

	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/internal/port/socket"
)

// Headers are required from load balancers and forbidden otherwise. The listener stack matches a node's.
func TestListen(t *testing.T) {
	source, target := &net.TCPAddr{IP: net.IPv4(198, 51, 100, 7), Port: 4711}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 80}
	v2, err := proxyproto.HeaderProxyFromAddrs(2, source, target).Format()
	if err != nil {
		t.Fatal(err)
	}
	const v1 = "PROXY TCP4 198.51.100.7 192.0.2.1 4711 80\r\n"
	for _, c := range []struct {
		name   string
		from   []string
		header string
		want   string // status and peer host; "" for no response
		log    string
	}{
		{"v1", []string{"10.0.0.0/8", "127.0.0.0/8"}, v1, "200 198.51.100.7", ""},
		{"v2", []string{"127.0.0.1"}, string(v2), "200 198.51.100.7", ""},
		{"the balancer itself", []string{"127.0.0.1"}, "PROXY UNKNOWN\r\n", "200 127.0.0.1", ""},
		{"no header of a balancer", []string{"127.0.0.1"}, "", "", "has no PROXY protocol header"},
		{"broken", []string{"127.0.0.1"}, "PROXY TCP4 somewhere else 1 2\r\n", "", "is not valid"},
		{"header from an untrusted peer", []string{"10.0.0.0/8"}, v1, "", "not trusted"},
		{"direct client", []string{"10.0.0.0/8"}, "", "200 127.0.0.1", ""},
		{"v1 without the setting", nil, v1, "400 ", "not trusted"},
		{"v2 without the setting", nil, string(v2), "400 ", "not trusted"},
		{"no setting or header", nil, "", "200 127.0.0.1", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, log := roundTrip(t, c.from, c.header+"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
			if status != c.want {
				t.Errorf("got %q, want %q", status, c.want)
			}
			if (log != "") != (c.log != "") || !strings.Contains(log, c.log) || log != "" && !strings.Contains(log, "setting=--from") {
				t.Errorf("logged %q, want %q and the setting", log, c.log)
			}
		})
	}
	if _, err := Listen(nil, Config{From: []string{"10.0.0.0/33"}}); err == nil {
		t.Error("an invalid network is accepted")
	}
}

// roundTrip sends request to a server that trusts from.
func roundTrip(t *testing.T, from []string, request string) (status, logged string) {
	t.Helper()
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	l, err := Listen(shed.NewListener(socket.Listener(tcp), shed.Conns{}),
		Config{From: from, Flag: "--from", Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		_, _ = io.WriteString(w, host)
	})}
	served := make(chan struct{})
	go func() { defer close(served); _ = s.Serve(l) }()
	defer func() { _ = s.Shutdown(t.Context()); <-served }()
	c, err := net.Dial("tcp", tcp.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, request); err != nil {
		t.Fatal(err)
	}
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", logAfterShutdown(t, s, &log)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		body = nil
	}
	return strings.Fields(res.Status)[0] + " " + string(body), logAfterShutdown(t, s, &log)
}

func logAfterShutdown(t *testing.T, s *http.Server, log *strings.Builder) string {
	t.Helper()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	return log.String()
}
