package redis_test

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/transport/redis"
)

// A replay is a connection that repeats one pipeline and discards replies.
type replay struct {
	net.Conn
	text  string
	times int
}

func (r *replay) Read(b []byte) (int, error) {
	r.times--
	if r.times < 0 {
		return 0, io.EOF
	}
	return copy(b, r.text), nil
}

func (r *replay) Write(b []byte) (int, error)      { return len(b), nil }
func (r *replay) Close() error                     { return nil }
func (r *replay) SetReadDeadline(time.Time) error  { return nil }
func (r *replay) SetWriteDeadline(time.Time) error { return nil }

// An admitter allows everything.
type admitter struct{ capability.Limiter }

func (admitter) Status() cluster.Status { return cluster.Status{Node: "a"} }

func (admitter) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{Allowed: true, Remaining: r.Limit.Burst - 1, ResetAfter: time.Second, Node: "a", Source: bucket.FromHolder}, nil
}

func (a admitter) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	for _, c := range checks {
		c.Decision, c.Err = a.Check(ctx, c.Request)
	}
}

// BenchmarkProtocol measures the port without the network and the decision, in pipelines of 16.
func BenchmarkProtocol(b *testing.B) {
	const pipeline = 16
	for name, command := range map[string][]string{
		"CL.THROTTLE": {"CL.THROTTLE", "user:000042", "1000000", "1000000", "1"},
		"NORIA.CHECK": {"NORIA.CHECK", "user:000042", "100/s burst 200"},
		"EVALSHA":     {"EVALSHA", "f52a5b566060d79fd321d695df55bc918339c4aa", "1", "rate:user:000042", "10", "5", "1", "1"},
	} {
		b.Run(name, func(b *testing.B) {
			s, conns := redis.New(admitter{}, redis.Config{}), make(pipe, 1)
			b.ReportAllocs()
			b.ResetTimer()
			conns <- &replay{text: strings.Repeat(encode(command...), pipeline), times: b.N/pipeline + 1}
			close(conns)
			_ = s.Serve(conns) // the listener is closed
			s.Shutdown(context.Background())
		})
	}
}
