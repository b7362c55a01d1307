package peer

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/transport/peerpb"
)

// Abandoned TLS handshakes, normal in rollouts, are not logged or counted as rejections.
func TestInterruptedHandshake(t *testing.T) {
	ca, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		interrupt func(client, server *net.TCPConn)
		refusals  uint64
	}{
		"this node stops": {interrupt: func(_, server *net.TCPConn) { server.Close() }},
		"the peer stops":  {interrupt: func(client, _ *net.TCPConn) { client.Close() }},
		"the peer is killed": {interrupt: func(client, _ *net.TCPConn) {
			_ = client.SetLinger(0)
			client.Close()
		}},
		"the peer stops within a record": {interrupt: func(client, _ *net.TCPConn) {
			_, _ = client.Write([]byte{22, 3, 1})
			client.Close()
		}},
		"the peer uses no TLS": {func(client, _ *net.TCPConn) { _, _ = io.WriteString(client, "PRI * HTTP/2.0") }, 1},
		"the peer is silent":   {func(_, server *net.TCPConn) { _ = server.SetDeadline(time.Unix(1, 0)) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			config, log := withCertificate(t, ca, "b")
			tr := mustNew(t, config)
			defer tr.Close()
			client, server := loopbackPair(t)
			test.interrupt(client, server)
			_, _, err := (&serverCredentials{config.ServerCredentials, tr}).ServerHandshake(server)
			if got := tr.Stats().Refused; err == nil || got != test.refusals || (log.String() != "") != (got > 0) {
				t.Errorf("error %v, %d rejections and log %q, want %d rejections", err, got, log, test.refusals)
			}
		})
	}
}

func loopbackPair(t *testing.T) (client, server *net.TCPConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	if server, err = l.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return client, server
}

// A stream abandoned before the hello is not a rejection.
func TestInterruptedHello(t *testing.T) {
	for _, stops := range []string{"the peer", "this node"} {
		synctest.Test(t, func(t *testing.T) {
			f, log := &testPair{t: t, net: newNetwork()}, &logBuffer{}
			tr := mustNew(t, Config{Listener: f.net.listen("b", 1<<16), Logger: slog.New(slog.NewTextHandler(log, nil))})
			defer tr.Close()
			serve(t, tr, "b", allowAll{})
			conn := f.rawConn()
			if _, err := peerpb.NewPeerClient(conn).Talk(t.Context()); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if stops == "this node" {
				tr.Close()
			}
			conn.Close()
			synctest.Wait()
			if got := tr.Stats().Refused; got != 0 || log.String() != "" {
				t.Errorf("%s stops: %d rejections and log %q, want none", stops, got, log)
			}
		})
	}
}
