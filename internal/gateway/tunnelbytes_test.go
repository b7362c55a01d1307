package gateway_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func bytePolicy(kind, limit string) string {
	return fmt.Sprintf(`
limits: {traffic: {unit: bytes, key: [], limit: %s}}
routes: {all: {kind: %s, upstreams: ["http://up"], limits: [traffic]}}`, limit, kind)
}

// wsFrame returns an unmasked binary frame of size bytes in all, at least 130.
func wsFrame(size int) []byte {
	return append(binary.BigEndian.AppendUint16([]byte{0x82, 126}, uint16(size-4)), make([]byte, size-4)...)
}

// readFrames returns the bytes of all whole data frames, and the payload of the Close frame, if any.
func readFrames(c io.Reader) (data int, closing []byte) {
	in := bufio.NewReader(c)
	for {
		header := make([]byte, 4)
		if _, err := io.ReadFull(in, header[:2]); err != nil {
			return data, nil
		}
		if header[0] == 0x88 {
			closing = make([]byte, header[1])
			_, _ = io.ReadFull(in, closing)
			return data, closing
		}
		_, _ = io.ReadFull(in, header[2:])
		n, err := in.Discard(int(binary.BigEndian.Uint16(header[2:])))
		if err != nil {
			return data, nil
		}
		data += 4 + n
	}
}

func (r *fixture) openTunnel(protocol string) io.ReadWriteCloser {
	r.t.Helper()
	res, err := r.client.Do(r.request("GET", "/", "", "Connection", "Upgrade", "Upgrade", protocol))
	if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		r.t.Fatalf("upgrade: %v, %v", res, err)
	}
	r.t.Cleanup(func() { _ = res.Body.Close() })
	return res.Body.(io.ReadWriteCloser)
}

// A spyingLimiter is a node that counts its checks, and remembers the last one.
type spyingLimiter struct {
	*cluster.Node
	checks atomic.Int64
	last   atomic.Pointer[bucket.Request]
}

func (l *spyingLimiter) install(c *gateway.Config) { l.Node, c.Limiter = c.Limiter.(*cluster.Node), l }

func (l *spyingLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	l.checks.Add(1)
	l.last.Store(&r)
	return l.Node.Check(ctx, r)
}

// spent returns what the last checked quota has been charged.
func (l *spyingLimiter) spent(t *testing.T) int {
	t.Helper()
	r := l.last.Load()
	d, err := l.Node.Check(t.Context(), bucket.Request{Key: r.Key, Limit: r.Limit})
	if err != nil || d.Degraded {
		t.Fatalf("read the quota: %+v, %v", d, err)
	}
	return int(r.Limit.Burst - d.Remaining)
}

// A quota closes a WebSocket between frames, in either direction and on every kind of route.
func TestByteQuotaClosesWebSocket(t *testing.T) {
	for _, kind := range []string{"http", "openai", "mcp"} {
		for _, c := range []struct{ up, down, want int }{{0, 900, 9900}, {0, 3000, 9000}, {0, 20_000, 0}, {500, 0, 10_000}} {
			synctest.Test(t, func(t *testing.T) {
				var received atomic.Int64
				var spy spyingLimiter
				r := newFixture(t, bytePolicy(kind, "quota 10000"), hosts{"up": upgradeUpstream(t, func(conn io.ReadWriter) {
					if c.down > 0 {
						_, _ = conn.Write(bytes.Repeat(wsFrame(c.down), 60))
					}
					n, _ := io.Copy(io.Discard, conn)
					received.Store(n)
				})}, spy.install)
				conn := r.openTunnel("websocket")
				if c.up > 0 {
					go func() {
						for range 360 {
							_, _ = conn.Write(wsFrame(c.up))
						}
					}()
				}
				sent, closing := readFrames(conn)
				if want := "\x03\xf0" + `Rate limit "traffic" exceeded`; string(closing) != want {
					t.Errorf("%s %+v: the Close frame has %q, want %q", kind, c, closing, want)
				}
				time.Sleep(time.Second)
				if n, err := conn.Read(make([]byte, 1)); err == nil {
					t.Errorf("%s %+v: %d bytes follow the Close frame", kind, c, n)
				}
				r.wantSettled()
				if passed := sent + int(received.Load()); passed != c.want || spy.spent(t) != passed {
					t.Errorf("%s %+v: %d bytes passed, and %d were charged", kind, c, passed, spy.spent(t))
				}
			})
		}
	}
}

func TestTunnelsShareByteQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var spy spyingLimiter
		r := newFixture(t, bytePolicy("http", "quota 100000"), hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) {
			for err := error(nil); err == nil; _, err = c.Write(make([]byte, 100)) {
				time.Sleep(10 * time.Millisecond)
			}
		})}, spy.install)
		var passed atomic.Int64
		var clients sync.WaitGroup
		for range 20 {
			conn := r.openTunnel("raw")
			clients.Go(func() { n, _ := io.Copy(io.Discard, conn); passed.Add(n) })
		}
		clients.Wait()
		r.wantSettled()
		if passed.Load() != 100_000 || spy.spent(t) != 100_000 {
			t.Errorf("%d bytes passed, and %d were charged; want 100000", passed.Load(), spy.spent(t))
		}
	})
}

// echo sends n frames of size bytes, one per pause, and returns the bytes that came back.
func echo(conn io.ReadWriter, n, size int, pause time.Duration) (received int) {
	for range n {
		time.Sleep(pause)
		if _, err := conn.Write(wsFrame(size)); err != nil {
			break
		}
		got, _ := io.ReadFull(conn, make([]byte, size))
		received += got
	}
	return received
}

func echoTunnel(t *testing.T) hosts {
	return hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) {
		for frame := make([]byte, 500); ; {
			if _, err := io.ReadFull(c, frame); err != nil {
				return
			}
			_, _ = c.Write(frame)
		}
	})}
}

func TestByteRatePacesTunnel(t *testing.T) {
	for _, limit := range []string{"10000/s", "window 10000 per 1s", "sliding 10000 per 1s"} {
		synctest.Test(t, func(t *testing.T) {
			conn, began := newFixture(t, bytePolicy("http", limit), echoTunnel(t)).openTunnel("websocket"), time.Now()
			got := echo(conn, 100, 500, 0)
			if took := time.Since(began); got != 50_000 || took < 8*time.Second || took > 11*time.Second {
				t.Errorf("%s: %d bytes came back in %v, want 50000 in about 9s", limit, got, took)
			}
		})
	}
}

// Bytes are charged while the tunnel is open, without a check per frame. An idle one reserves nothing.
func TestTunnelBytesAreChargedInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var spy spyingLimiter
		r := newFixture(t, bytePolicy("http", "quota 100000000"), echoTunnel(t), spy.install)
		conn := r.openTunnel("websocket")
		echo(conn, 500, 500, 10*time.Millisecond)
		r.wantSettled()
		if checks, spent := spy.checks.Load(), spy.spent(t); checks > 20 || spent != 500_000 {
			t.Errorf("1000 frames of 500 bytes took %d checks, and were charged %d", checks, spent)
		}
		_ = conn.Close()
		time.Sleep(time.Second)
		if spent := spy.spent(t); spent != 500_000 {
			t.Errorf("after the close, %d bytes are charged", spent)
		}
	})
}

func TestShadowByteLimitOnlyCountsTunnel(t *testing.T) {
	for limit, charged := range map[string]int{"quota 1000": 1000, "quota 1000000": 100_000, "1000/h": -1} {
		synctest.Test(t, func(t *testing.T) {
			var spy spyingLimiter
			r := newFixture(t, bytePolicy("http", limit+", shadow: true"), echoTunnel(t), spy.install)
			conn, began := r.openTunnel("websocket"), time.Now()
			if got := echo(conn, 100, 500, 0); got != 50_000 || time.Since(began) > time.Second {
				t.Errorf("%s: %d bytes came back in %v, want 50000 at once", limit, got, time.Since(began))
			}
			r.wantSettled()
			if charged >= 0 && spy.spent(t) != charged {
				t.Errorf("%s: %d bytes were charged, want %d", limit, spy.spent(t), charged)
			}
		})
	}
}

// While the holder is unreachable, a tunnel follows on_lost. It stays open, and is charged in full,
// except that allow admits bytes in addition to the limit.
func TestTunnelSurvivesLostHolder(t *testing.T) {
	testtier.Slow(t)
	for _, want := range []struct {
		limit   string
		flows   bool
		charged int
	}{
		{"quota 10000000, on_lost: allow", true, 20_000},
		{"quota 10000000, on_lost: deny", false, 30_000},
		{"quota 10000000, on_lost: share", false, 30_000}, // a lifetime quota has no shares
		{"30000/s, on_lost: share", true, 0},              // refilled
	} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, "a", "b", "c")
			var spy spyingLimiter
			r := newFixtureAt(t, c.Node("a"), bytePolicy("http", want.limit+", durability: sync"), echoTunnel(t), spy.install)
			conn := r.openTunnel("websocket")
			got := echo(conn, 10, 500, 0)
			r.wantSettled()
			c.Cut("a")
			time.Sleep(10 * time.Second)
			during := make(chan int, 1)
			go func() { during <- echo(conn, 10, 500, 0) }()
			time.Sleep(10 * time.Second)
			if flows := len(during) > 0; flows != want.flows {
				t.Errorf("%s: bytes pass without a quorum: %t", want.limit, flows)
			}
			c.Heal()
			time.Sleep(15 * time.Second)
			got += <-during + echo(conn, 10, 500, 0)
			time.Sleep(15 * time.Second)
			if got != 15_000 || spy.spent(t) != want.charged {
				t.Errorf("%s: %d of 15000 bytes came back, and %d were charged for both directions", want.limit, got, spy.spent(t))
			}
		})
	}
}

func TestTunnelSurvivesFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		text := bytePolicy("http", "quota 10000000, durability: sync, on_lost: deny")
		var first, spy spyingLimiter
		newFixtureAt(t, c.Node("a"), text, echoTunnel(t), first.install).do("GET", "/", "")
		holder, other := c.Holder(first.last.Load().Key), "a"
		if holder == other {
			other = "b"
		}
		conn := newFixtureAt(t, c.Node(other), text, echoTunnel(t), spy.install).openTunnel("websocket")
		got := echo(conn, 15, 500, 100*time.Millisecond)
		c.Kill(holder)
		got += echo(conn, 100, 500, 100*time.Millisecond)
		time.Sleep(15 * time.Second)
		if got != 57_500 || spy.spent(t) != 2*got {
			t.Errorf("%d of 57500 bytes came back, and %d were charged for both directions", got, spy.spent(t))
		}
	})
}

func TestUnrequestedUpgradeOpensNothing(t *testing.T) {
	for _, offer := range []string{"", "h2c", "other"} {
		synctest.Test(t, func(t *testing.T) {
			closed := make(chan int64, 1)
			up := upgradeUpstream(t, func(c io.ReadWriter) { n, _ := io.Copy(io.Discard, c); closed <- n })
			r := newFixture(t, bytePolicy("http", "quota 1000"), hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				r.Header.Set("Upgrade", "websocket")
				up.ServeHTTP(w, r)
			})})
			if res, _ := r.do("GET", "/", "", "Connection", "Upgrade", "Upgrade", offer); res.StatusCode != http.StatusBadGateway {
				t.Errorf("offer %q: status %d, want 502", offer, res.StatusCode)
			}
			r.wantSettled()
			time.Sleep(time.Second)
			if len(closed) == 0 || <-closed != 0 {
				t.Errorf("offer %q: the upstream's connection stays open, or got data", offer)
			}
		})
	}
}
