package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/redcon"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
	"github.com/noriahq/noria/transport/redis"
)

// The benchmarks in this file measure what hand-written encodings gain over libraries for the same job.

// A replay is a connection whose client sends the same pipeline repeatedly, and reads all answers at once. A replay
// is also the listener that accepts this connection.
type replay struct {
	net.Conn
	text  string
	times int

	accepted bool
	once     sync.Once
	closed   chan struct{}
}

func (r *replay) Read(b []byte) (int, error) {
	r.times--
	if r.times < 0 {
		return 0, io.EOF
	}
	return copy(b, r.text), nil
}

func (r *replay) Write(b []byte) (int, error)      { return len(b), nil }
func (r *replay) Close() error                     { r.once.Do(func() { close(r.closed) }); return nil }
func (r *replay) SetReadDeadline(time.Time) error  { return nil }
func (r *replay) SetWriteDeadline(time.Time) error { return nil }
func (r *replay) RemoteAddr() net.Addr             { return r.Addr() }
func (r *replay) Addr() net.Addr                   { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 6379} }

// Accept returns r once. After that, it waits until r is closed.
func (r *replay) Accept() (net.Conn, error) {
	if !r.accepted {
		r.accepted = true
		return r, nil
	}
	<-r.closed
	return nil, net.ErrClosed
}

// An admitter allows everything.
type admitter struct{ redis.Limiter }

func (admitter) Status() cluster.Status { return cluster.Status{Node: "a"} }

func (admitter) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{Allowed: true, Remaining: r.Limit.Burst - 1, ResetAfter: time.Second, Node: "a"}, nil
}

// BenchmarkRESP measures a CL.THROTTLE in pipelines of 16 without the network and the decision: at the port of package
// transport/redis, and at one that is made with tidwall/redcon. The redcon server only parses the numbers and replies.
// Package transport/redis also validates them, and asks a Limiter.
func BenchmarkRESP(b *testing.B) {
	const pipeline = 16
	var command strings.Builder
	words := []string{"CL.THROTTLE", "user:000042", "1000000", "1000000", "1"}
	fmt.Fprintf(&command, "*%d\r\n", len(words))
	for _, w := range words {
		fmt.Fprintf(&command, "$%d\r\n%s\r\n", len(w), w)
	}
	for name, serve := range map[string]func(l net.Listener) error{
		"hand": func(l net.Listener) error { return redis.New(admitter{}, redis.Config{}).Serve(l) },
		"redcon": func(l net.Listener) error {
			return redcon.Serve(l, answerThrottle, func(redcon.Conn) bool { return true }, func(redcon.Conn, error) {})
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			_ = serve(&replay{text: strings.Repeat(command.String(), pipeline), times: b.N/pipeline + 1, closed: make(chan struct{})}) // the listener is closed
		})
	}
}

// answerThrottle answers a CL.THROTTLE.
func answerThrottle(c redcon.Conn, command redcon.Command) {
	var numbers [3]int64
	for i := range numbers {
		n, err := strconv.ParseInt(string(command.Args[2+i]), 10, 64)
		if err != nil {
			c.WriteError("ERR " + err.Error())
			return
		}
		numbers[i] = n
	}
	c.WriteArray(5)
	for _, n := range [...]int64{0, numbers[0] + 1, numbers[0], -1, 1} {
		c.WriteInt64(n)
	}
}

// BenchmarkReplicaMessage encodes and decodes a message with 1,000 changed buckets for their replicas: in the format of package
// cluster/core, and with generated protobuf code. A protobuf message for replicas does not exist, so the protobuf case
// encodes a peerpb.Ask with the same keys, limits and partitions. It has fewer numeric fields.
func BenchmarkReplicaMessage(b *testing.B) {
	const changes = 1000
	l := bucket.Limit{Tokens: 100, Per: time.Second, Burst: 1_000_000}
	message, ask := &core.Message{Boot: 1, Epoch: 1, Round: 1}, &peerpb.Ask{Epoch: 1}
	for i := range changes {
		key := fmt.Sprintf("tenant/%017d", i)
		message.Parts = append(message.Parts, core.Parcel{
			Partition: ring.Partition(16 * i), Term: 3, Changes: []bucket.Change{{State: bucket.State{Key: key, Limit: l, Debt: 1_000_000}}},
		})
		ask.Checks = append(ask.Checks, &peerpb.Check{
			Partition: uint32(16 * i), Term: 3, Key: key, Cost: 1_000_000, Limit: &peerpb.Limit{Tokens: l.Tokens, PerNs: int64(l.Per), Burst: l.Burst},
		})
	}
	var wire []byte
	for name, code := range map[string]func() error{
		"hand": func() error {
			wire = message.Append(wire[:0])
			_, err := core.ReadMessage(wire)
			return err
		},
		"protobuf": func() (err error) {
			if wire, err = (proto.MarshalOptions{}).MarshalAppend(wire[:0], ask); err != nil {
				return err
			}
			return proto.Unmarshal(wire, &peerpb.Ask{})
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := code(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(wire))/changes, "B/change")
		})
	}
}
