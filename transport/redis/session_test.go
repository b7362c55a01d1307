package redis_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/redis"
)

func TestHandshakeCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		for _, step := range []struct {
			line string
			want any
		}{
			{"PING", "PONG"},
			{"ping hello", "hello"},
			{"ECHO hello", "hello"},
			{"SELECT 0", "OK"},
			{"SELECT 1", "OK"},
			{"SELECT -1", "-ERR DB index is out of range: expected 0 to 2147483647"},
			{"CLIENT GETNAME", nil},
			{"CLIENT SETNAME shop", "OK"},
			{"CLIENT GETNAME", "shop"},
			{"CLIENT ID", int64(1)},
			{"CLIENT SETINFO LIB-NAME mine", "OK"},
			{"COMMAND COUNT", int64(31)},
			{"COMMAND INFO cl.throttle nothing", []any{[]any{"cl.throttle", int64(-5), []any{"fast"}, int64(1), int64(1), int64(1)}, nil}},
			{
				"GET a", "-UNSUPPORTED unknown command 'GET': Noria is a rate limiter, not a database; COMMAND LIST shows the supported commands",
			},
			{
				"CL.THROTTLE a", "-ERR wrong number of arguments for 'cl.throttle' command; expected CL.THROTTLE key max_burst count period [quantity]",
			},
			{"CL.THROTTLE a 1 x 1", `-ERR "x" is not a 64-bit integer`},
			{"AUTH secret", "OK"},
			{"AUTH ann secret", "OK"},
			{"HELLO 4", "-NOPROTO unsupported protocol version"},
			{
				"HELLO 3 AUTH ann secret", []any{
					"server", "redis", "version", "7.4.0", "proto", int64(3), "id", int64(1), "mode", "standalone",
					"role", "master", "modules",
					[]any{},
				},
			},
			{"NORIA.RELEASE a b", []any{"known", false, "reserved", int64(0), "charged", int64(0)}},
			{"CLIENT GETNAME", "shop"},
			{"RESET", "RESET"},
			{"CLIENT GETNAME", nil},
			{"QUIT", "OK"},
		} {
			if diff := cmp.Diff(step.want, c.do(step.line)); diff != "" {
				t.Errorf("%s (-want +got):\n%s", step.line, diff)
			}
		}
		if got := c.read(); !errors.Is(got.(error), io.EOF) {
			t.Errorf("after QUIT comes %v", got)
		}
	})
}

// A stopping node reports that it is not ready, and still decides.
type stopping struct{ capability.Limiter }

func (s stopping) Status() cluster.Status {
	status := s.Limiter.Status()
	status.Ready = false
	return status
}

// Readiness is reported, and a stopping node still serves checks.
func TestLoading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ready := clustertest.Start(t, "a").Node("a")
		for name, tt := range map[string]struct {
			node              capability.Limiter
			ping, info, check string
		}{
			"ready":      {ready, "PONG", "loading:0", "[0 "},
			"stopping":   {stopping{ready}, "-LOADING ", "loading:1", "[0 "},
			"not joined": {unstarted(t), "-LOADING ", "loading:1", "-LOADING "},
		} {
			c := serve(t, tt.node, redis.Config{})()
			for line, want := range map[string]string{
				"PING": tt.ping, "INFO": tt.info, "CL.THROTTLE k 9 1 1": tt.check, "SELECT 2": "OK", "HELLO 2": "[server",
			} {
				if got := fmt.Sprint(c.do(line)); !strings.Contains(got, want) {
					t.Errorf("%s: %s returned %q, want %q", name, line, got, want)
				}
			}
		}
	})
}

// unstarted returns a node that has not joined.
func unstarted(t *testing.T) *cluster.Node {
	t.Helper()
	peers, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	n, err := cluster.New(cluster.Config{Name: "late", Transport: peers, Gossip: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// No line of an HTTP request's body runs as a command.
func TestHTTPEndsTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connect := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})
		connect().do("CL.THROTTLE k 0 1 3600")
		for _, head := range []string{
			"POST / HTTP/1.1", "post", "GET /?x HTTP/1.0", "OPTIONS * HTTP/1.1", "PRI * HTTP/2.0", "host: localhost",
			"POST / HTTP/1.1\r\nX: \"open",
		} {
			c := connect()
			c.write(head + "\r\n\r\nDEL k\r\n")
			if got, _ := c.read().(error); !errors.Is(got, io.EOF) {
				t.Errorf("%q got a reply, want the end of the connection", head)
			}
			if got := connect().do("CL.THROTTLE k 0 1 3600").([]any); got[0] != int64(1) {
				t.Errorf("after %q the bucket is full again", head)
			}
		}
	})
}

func TestInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		c.write("\r\n  echo \"two words\\n\"\r\n echo 'it\\'s'\necho plain\r\n")
		for _, want := range []string{"two words\n", "it's", "plain"} {
			if got := c.read(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

// Invalid input closes the connection after earlier replies and an error.
func TestBrokenProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connect := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})
		for text, want := range map[string]string{
			"*1\r\n:4\r\n":                     "expected '$'",
			"*1\r\n$4\r\nPINGPONG\r\n":         "a string exceeds",
			"*9999999\r\n":                     "invalid multibulk length",
			"*x\r\n":                           "invalid multibulk length",
			"*1\r\n$99999999999\r\n":           "invalid bulk length",
			"*1\r\n$-1\r\n":                    "invalid bulk length",
			"echo \"a\r\n":                     "unbalanced quotes",
			"echo \"a\"b\r\n":                  "unbalanced quotes",
			strings.Repeat("a", 70_000) + "\n": "too big inline request",
		} {
			c := connect()
			go io.WriteString(c.conn, encode("PING")+text) // the server may close the connection before all is written
			if got := c.read(); got != "PONG" {
				t.Errorf("%.20q: the command before it returned %v", text, got)
			}
			if got, is := c.read().(string); !is || !strings.HasPrefix(got, "-ERR Protocol error: ") || !strings.Contains(got, want) {
				t.Errorf("%.20q returned %q, want %q", text, got, want)
			}
			if got := c.read(); !errors.Is(got.(error), io.EOF) {
				t.Errorf("%.20q: then comes %v, want the end", text, got)
			}
		}
	})
}

// tokens returns the tokens of a file, and a function that changes the file.
func tokens(t *testing.T, lines string) (*bearer.Tokens, func(lines string)) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tokens")
	write := func(lines string) {
		if err := os.WriteFile(path, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(lines)
	all, err := bearer.New(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	return all, write
}

// Tokens are required, and revocation reaches open connections within seconds.
func TestTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known, write := tokens(t, "shop 0123456789abcdef\n")
		go known.Run(t.Context()) // it always returns nil
		connect := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{Tokens: known})
		c := connect()
		for _, line := range []string{"CL.THROTTLE a 1 1 1", "PING", "GET a", "HELLO 3", "DEL a", "EVALSHA x 0 a", "COMMAND"} {
			if got, is := c.do(line).(string); !is || !strings.HasPrefix(got, "-NOAUTH ") {
				t.Errorf("%s returned %v without a token", line, got)
			}
		}
		for line, want := range map[string]string{
			"AUTH 0123456789abcdeF":               "-WRONGPASS ",
			"AUTH cart 0123456789abcdef":          "-WRONGPASS ",
			"AUTH 0123456789abcdef":               "OK",
			"AUTH default 0123456789abcdef":       "OK",
			"AUTH shop 0123456789abcdef":          "OK",
			"HELLO 2 AUTH shop 0123456789abcdefg": "-WRONGPASS ",
		} {
			if got, is := connect().do(line).(string); !is || !strings.HasPrefix(got, want) {
				t.Errorf("%s returned %v, want %s", line, got, want)
			}
		}
		if _, is := c.do("HELLO 3 AUTH default 0123456789abcdef SETNAME shop").([]any); !is {
			t.Error("HELLO with a token is rejected")
		}
		if got := c.do("PING"); got != "PONG" {
			t.Errorf("with a token PING returned %v", got)
		}
		write("other 0123456789abcdeX\n")
		time.Sleep(5 * time.Second)
		if got, is := c.do("CL.THROTTLE a 1 1 1").(string); !is || !strings.HasPrefix(got, "-NOAUTH ") {
			t.Errorf("with a token that was removed a check returned %v", got)
		}
	})
}

func TestVerifiedCertificateReplacesToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known, _ := tokens(t, "shop 0123456789abcdef\n")
		shown := true
		connect := serve(t, clustertest.Start(t, "a").Node("a"),
			redis.Config{Tokens: known, Greet: func(c net.Conn) (net.Conn, bool, error) { return c, shown, nil }})
		if got := connect().do("PING"); got != "PONG" {
			t.Errorf("with a certificate PING returned %v", got)
		}
		if got := connect().do("AUTH leftover"); got != "OK" {
			t.Errorf("with a certificate any password returned %v", got)
		}
		shown = false
		if got := connect().do("AUTH leftover"); got == "OK" {
			t.Error("without a certificate any password is accepted")
		}
		if got := connect().do("PING"); got == "PONG" {
			t.Error("without a certificate and a token PING got a reply")
		}
	})
}

// Shutdown finishes in-flight pipelines, closes idle connections, and soon disconnects busy clients.
func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := redis.New(clustertest.Start(t, "a").Node("a"), redis.Config{})
		conns := make(pipe)
		go s.Serve(conns) // closed below
		near, far := net.Pipe()
		conns <- far
		c := &client{t: t, conn: near}
		c.from = newReader(near)
		c.write(strings.Repeat(encode("PING"), 3))
		idle, far := net.Pipe()
		conns <- far
		stopped := make(chan struct{})
		go func() { s.Shutdown(context.Background()); close(stopped) }()
		for range 3 {
			if got := c.read(); got != "PONG" {
				t.Errorf("PING returned %v", got)
			}
		}
		began, idleEnds := time.Now(), make(chan struct{})
		go func() {
			defer close(idleEnds)
			if _, err := idle.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || time.Since(began) > 100*time.Millisecond {
				t.Errorf("an idle client gets %v after %v, want io.EOF soon", err, time.Since(began))
			}
		}()
		served := 0
		for ; time.Since(began) < time.Minute; served++ {
			time.Sleep(10 * time.Millisecond)
			if _, err := io.WriteString(near, encode("PING")); err != nil {
				break
			}
			got := c.read()
			if err, _ := got.(error); errors.Is(err, io.EOF) {
				break
			}
			if got != "PONG" {
				t.Errorf("PING %d after Shutdown returned %v", served, got)
			}
		}
		if served < 20 || served > 30 {
			t.Errorf("a client that sends every 10 ms got %d replies after Shutdown, want those of about 250 ms", served)
		}
		<-stopped
		<-idleEnds
		close(conns)
	})
}
