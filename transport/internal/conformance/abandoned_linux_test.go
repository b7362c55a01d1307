package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/redis"
)

// A closingPort is a listener for one connection, and its limiter. The limiter closes the connection in
// a way that the server's reader does not notice, and reports what protocol.ConfirmCaller then returns.
type closingPort struct {
	capability.Limiter
	net.Listener
	accepted  chan *net.TCPConn
	confirmed chan error
}

func (p *closingPort) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err == nil {
		p.accepted <- c.(*net.TCPConn)
	}
	return c, err
}

func (*closingPort) Status() cluster.Status { return cluster.Status{} }

func (p *closingPort) Reset(ctx context.Context, _ string) error {
	p.confirmed <- errors.Join((<-p.accepted).CloseWrite(), protocol.ConfirmCaller(ctx))
	return protocol.ErrCallerGone
}

func (p *closingPort) Block(ctx context.Context, r bucket.Request, _ time.Duration) error {
	return p.Reset(ctx, r.Key)
}

func (p *closingPort) Settle(ctx context.Context, _ ...bucket.Settlement) ([]bucket.Settled, error) {
	return nil, p.Reset(ctx, "")
}

func (p *closingPort) gubernator() *gubernator.Server {
	return gubernator.New(p, nil, slog.New(slog.DiscardHandler))
}

func (p *closingPort) send(t *testing.T, request string) {
	t.Helper()
	c, err := net.Dial("tcp", p.Addr().String())
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
		_, err = io.WriteString(c, request)
	}
	if err != nil {
		t.Fatal(err)
	}
}

type portCall func(*testing.T, *closingPort)

func overHTTP(path, body string) portCall {
	return func(t *testing.T, p *closingPort) {
		t.Helper()
		mux := http.NewServeMux()
		mux.Handle("/", api.NewHTTP(p, api.Config{}))
		mux.Handle(gubernator.PathGetRateLimits, p.gubernator())
		s := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
		go func() { _ = s.Serve(presence.Listener(p)) }()
		t.Cleanup(func() { _ = s.Close() })
		p.send(t, fmt.Sprintf("POST %s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body))
	}
}

func overRedis(command string) portCall {
	return func(t *testing.T, p *closingPort) {
		t.Helper()
		s := redis.New(p, redis.Config{})
		go func() { _ = s.Serve(p) }()
		t.Cleanup(func() { s.Shutdown(context.WithoutCancel(t.Context())) })
		p.send(t, command+"\r\n")
	}
}

func overGRPC(method string, m proto.Message) portCall {
	return func(t *testing.T, p *closingPort) {
		t.Helper()
		s := api.NewGRPC(p, api.Config{})
		gubernatorpb.RegisterV1Server(s, p.gubernator())
		go func() { _ = s.Serve(presence.Listener(p)) }()
		t.Cleanup(s.Stop)
		c, err := grpc.NewClient(p.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.Invoke(t.Context(), method, m, new(noriapb.ResetResponse)) // it fails with its connection
	}
}

// Every call that can undo a later one lets the node ask whether its connection is still open.
func TestPortsRevealAbandonedCalls(t *testing.T) {
	gubernatorReset := &gubernatorpb.GetRateLimitsReq{Requests: []*gubernatorpb.RateLimitReq{
		{Name: "n", UniqueKey: "k", Limit: 1, Duration: 1000, Behavior: gubernatorpb.Behavior_RESET_REMAINING},
	}}
	for name, call := range map[string]portCall{
		"HTTP reset":      overHTTP(api.PathReset, `{"key":"k"}`),
		"HTTP block":      overHTTP(api.PathBlock, `{"key":"k","limit":"1/s","duration_ms":1}`),
		"HTTP release":    overHTTP(api.PathRelease, `{"key":"k","id":"a"}`),
		"Redis reset":     overRedis("DEL k"),
		"Redis release":   overRedis("NORIA.RELEASE k a"),
		"gRPC reset":      overGRPC(noriapb.Noria_Reset_FullMethodName, &noriapb.ResetRequest{Key: "k"}),
		"gRPC block":      overGRPC(noriapb.Bans_Block_FullMethodName, &noriapb.BlockRequest{Key: "k", Limit: "1/s", DurationNs: 1}),
		"Gubernator gRPC": overGRPC(gubernatorpb.V1_GetRateLimits_FullMethodName, gubernatorReset),
		"Gubernator HTTP": overHTTP(gubernator.PathGetRateLimits,
			`{"requests":[{"name":"n","unique_key":"k","limit":1,"duration":1000,"behavior":"RESET_REMAINING"}]}`),
		"gRPC release": overGRPC(noriapb.Noria_Settle_FullMethodName,
			&noriapb.SettleRequest{Settlements: []*noriapb.Settlement{{Key: "k", Id: "a"}}}),
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			p := &closingPort{Listener: l, accepted: make(chan *net.TCPConn, 8), confirmed: make(chan error, 1)}
			call(t, p)
			select {
			case err := <-p.confirmed:
				if !errors.Is(err, protocol.ErrCallerGone) {
					t.Errorf("Confirm returns %v, want ErrGone", err)
				}
			case <-time.After(time.Minute):
				t.Error("the call did not reach the limiter")
			}
		})
	}
}
