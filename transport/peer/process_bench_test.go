package peer

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/cputime"
)

// A Request is a peer request, and OpCoreMessage makes it a control message.

// serveVar makes the test binary run servePeer.
const serveVar = "NORIA_PEER_BENCH"

func TestMain(m *testing.M) {
	if os.Getenv(serveVar) != "" {
		if err := servePeer(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// servePeer prints its address, then its CPU time for each input line.
func servePeer(in io.Reader, out io.Writer) error {
	t, err := New(Config{Listen: "127.0.0.1:0"})
	if err != nil {
		return err
	}
	addr, err := t.Listen()
	if err != nil {
		return err
	}
	go t.Serve(context.Background(), protocol.Hello{Protocol: protocolVersion, ID: "b"}, benchHandler{})
	fmt.Fprintln(out, addr)
	for lines := bufio.NewScanner(in); lines.Scan(); {
		fmt.Fprintln(out, int64(cputime.Used()))
	}
	return t.Close()
}

type peerProcess struct {
	addr string
	in   io.Writer
	out  *bufio.Reader
}

func startPeerProcess(b *testing.B) *peerProcess {
	b.Helper()
	self, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env, cmd.Stderr = append(os.Environ(), serveVar+"=1"), os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			b.Error(err)
		}
	})
	o := &peerProcess{in: in, out: bufio.NewReader(out)}
	if _, err := fmt.Fscanln(o.out, &o.addr); err != nil {
		b.Fatal(err)
	}
	return o
}

func (o *peerProcess) cpu(b *testing.B) time.Duration {
	var d time.Duration
	fmt.Fprintln(o.in)
	if _, err := fmt.Fscanln(o.out, &d); err != nil {
		b.Fatal(err)
	}
	return d
}

func startNode(b *testing.B, o *peerProcess) (*Transport, protocol.Peer) {
	b.Helper()
	t, err := New(Config{Listen: "127.0.0.1:0"})
	if err != nil {
		b.Fatal(err)
	}
	if _, err := t.Listen(); err != nil {
		b.Fatal(err)
	}
	go t.Serve(context.Background(), protocol.Hello{Protocol: protocolVersion, ID: "a"}, benchHandler{})
	b.Cleanup(func() { t.Close() })
	p := t.Peer("b", o.addr)
	forwardAndWait(b, p, benchRequest(0))
	return t, p
}

// BenchmarkPeerProcesses is BenchmarkPeer across processes, so it includes wakeups. It sums their CPU time.
func BenchmarkPeerProcesses(b *testing.B) {
	for _, n := range []int{1, 64, 256} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			o := startPeerProcess(b)
			t, p := startNode(b, o)
			before, spent, start := t.Stats(), o.cpu(b), cputime.Used()
			runCallers(b, n, func(i int) func() {
				req := benchRequest(i)
				return func() { forwardAndWait(b, p, req) }
			})
			all := cputime.Used() - start + o.cpu(b) - spent
			s := t.Stats()
			b.ReportMetric(float64(s.Requests-before.Requests)/float64(s.Batches-before.Batches), "asks/batch")
			b.ReportMetric(float64(all)/float64(b.N)/1000, "cpu-us/op")
		})
	}
}

func BenchmarkChecksWithControlTraffic(b *testing.B) {
	for _, senders := range []int{0, 1, 8} {
		b.Run(fmt.Sprint(senders), func(b *testing.B) {
			_, p := startNode(b, startPeerProcess(b))
			var running sync.WaitGroup
			var sent atomic.Int64
			done := make(chan struct{})
			for range senders {
				running.Go(func() { sent.Add(sendControlUntil(b, p, done)) })
			}
			took := make([][]time.Duration, 8)
			runCallers(b, len(took), func(i int) func() {
				req := benchRequest(i)
				return func() {
					start := time.Now()
					forwardAndWait(b, p, req)
					took[i] = append(took[i], time.Since(start))
				}
			})
			seconds := b.Elapsed().Seconds()
			close(done)
			running.Wait()
			all := slices.Sorted(slices.Values(slices.Concat(took...)))
			b.ReportMetric(float64(all[len(all)/2].Microseconds()), "p50-us")
			b.ReportMetric(float64(all[len(all)*99/100].Microseconds()), "p99-us")
			b.ReportMetric(float64(sent.Load())*protocol.MaxBody/(1<<20)/seconds, "MiB/s")
		})
	}
}

// sendControlUntil sends maximum-size messages and returns their count.
func sendControlUntil(b *testing.B, p protocol.Peer, done <-chan struct{}) (n int64) {
	req := protocol.NewRequest()
	req.Op, req.Wait, req.Body = protocol.OpCoreMessage, 10*time.Second, make([]byte, protocol.MaxBody)
	for {
		select {
		case <-done:
			return n
		default:
		}
		p.Send(req)
		<-req.Finished()
		if req.Err != nil {
			b.Error(req.Err)
			return n
		}
		n++
	}
}
