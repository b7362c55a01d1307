package noria_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// start runs a quiet Fleet until the test ends.
func start(t *testing.T, c noria.Config) *noria.Fleet {
	t.Helper()
	if c.Join == nil && c.Listen == "" {
		c.Listen = "127.0.0.1:0"
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	f, err := noria.Start(context.WithoutCancel(t.Context()), c) // t.Context would stop all nodes concurrently
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil && !errors.Is(err, context.DeadlineExceeded) { // a busy machine may be too slow
			t.Errorf("Close: %v", err)
		}
	})
	return f
}

// takeFromHolder takes one token, retrying degraded responses idempotently.
func takeFromHolder(t *testing.T, f *noria.Fleet, limit, key string) bucket.Decision {
	t.Helper()
	l, err := limiter.New(limiter.Config{Cluster: f, Limit: bucket.MustParseLimit(limit)})
	if err != nil {
		t.Fatal(err)
	}
	for id := rand.Text(); ; {
		d, err := l.AllowOnce(t.Context(), key, id, 1)
		if err != nil {
			t.Fatal(err)
		}
		if !d.Degraded {
			return d
		}
		<-time.After(5 * time.Millisecond)
	}
}

func countAllowed(t *testing.T, l *noria.Limiter, key string, n int) (yes int) {
	t.Helper()
	for range n {
		if l.Allow(t.Context(), key) {
			yes++
		}
	}
	return yes
}

func TestInstancesWithSameConfigShareLimits(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	first := start(t, noria.Config{Name: "a"})
	same := noria.Config{Join: []string{first.Addr()}}
	same.Name = "b"
	second := start(t, same)
	same.Name = "c"
	third := start(t, same)
	sum := 0
	for _, f := range []*noria.Fleet{first, second, third} {
		for range 4 {
			if takeFromHolder(t, f, "quota 5", "tenant:42").Allowed {
				sum++
			}
		}
	}
	if sum != 5 {
		t.Errorf("three services together allow %d requests, want 5", sum)
	}
}

func TestOwnSeedStartsCluster(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	l.Close()
	f := start(t, noria.Config{Join: []string{addr}})
	if f.Addr() != addr {
		t.Skipf("somebody else has taken %s", addr)
	}
	if got := countAllowed(t, noria.Unnamed(f, "quota 2"), "k", 3); got != 2 {
		t.Errorf("allows %d requests, want 2", got)
	}
}

// noNode returns an address that closes every connection.
func noNode(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestStartErrorExplainsFailure(t *testing.T) {
	testtier.Realtime(t)
	first := start(t, noria.Config{Name: "a"})
	nobody := noNode(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // never responds
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	cause := errors.New("the service ends")
	ended, end := context.WithCancelCause(t.Context())
	end(cause)
	for name, test := range map[string]struct {
		ctx  context.Context
		c    noria.Config
		want error
		says string
	}{
		"name taken": {t.Context(), noria.Config{Name: "a", Join: []string{first.Addr()}}, cluster.ErrNameTaken, `"a"`},
		"port taken": {t.Context(), noria.Config{Name: "b", Listen: first.Addr()}, syscall.EADDRINUSE, first.Addr()},
		"nobody there": {
			t.Context(), noria.Config{
				Name: "b", Listen: "127.0.0.1:0", Join: []string{nobody}, StartWait: 200 * time.Millisecond,
			}, nil, nobody,
		},
		"silence": {
			t.Context(), noria.Config{
				Name: "b", Listen: "127.0.0.1:0", Join: []string{silent.Addr().String()}, StartWait: 200 * time.Millisecond,
			}, nil, silent.Addr().String(),
		},
		"ctx":    {ended, noria.Config{Name: "b", Listen: "127.0.0.1:0", Join: []string{nobody}}, cause, `"b" is not ready`},
		"join":   {t.Context(), noria.Config{Join: []string{"orders-gossip"}}, cluster.ErrConfig, "orders-gossip"},
		"listen": {t.Context(), noria.Config{Listen: "7946"}, cluster.ErrConfig, "HOST:PORT"},
		"state":  {t.Context(), noria.Config{Listen: "127.0.0.1:0", StateDir: "noria_test.go"}, syscall.ENOTDIR, "StateDir"},
		"label": {
			t.Context(),
			noria.Config{Name: "b", Join: []string{first.Addr()}, Node: cluster.Config{Label: "other"}},
			cluster.ErrMismatch, "other",
		},
	} {
		t.Run(name, func(t *testing.T) {
			test.c.Logger = slog.New(slog.DiscardHandler)
			f, err := noria.Start(test.ctx, test.c)
			if err == nil || test.want != nil && !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.says) {
				t.Errorf("Start = %v; want %v that mentions %s", err, test.want, test.says)
			}
			t.Log(err)
			keepsTrying := name == "nobody there" || name == "silence"
			if errors.Is(err, noria.ErrStopped) == keepsTrying || errors.Is(f.Err(), noria.ErrStopped) == keepsTrying {
				t.Errorf("Start = %v and Err = %v; want ErrStopped unless the node keeps trying (%t)", err, f.Err(), keepsTrying)
			}
			if got := countAllowed(t, noria.Unnamed(f, "2/d"), "k", 3); got != 2 {
				t.Errorf("after that this process allows %d requests, want 2", got)
			}
			if err := f.Close(); err != nil {
				t.Errorf("Close: %v", err)
			}
		})
	}
}

func TestCancelHandsOffAndKeepsLimiting(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	first := start(t, noria.Config{Name: "a"})
	ctx, end := context.WithCancel(t.Context())
	second, err := noria.Start(ctx, noria.Config{Name: "b", Join: []string{first.Addr()}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"1", "2", "3", "4", "5", "6", "7", "8"}
	for _, key := range keys {
		if d := takeFromHolder(t, second, "quota 3", key); !d.Allowed {
			t.Errorf("first request for %s: %+v", key, d)
		}
	}
	end()
	for len(first.Node().Status().Members) > 1 {
		<-time.After(5 * time.Millisecond)
	}
	for _, key := range keys {
		if d := takeFromHolder(t, second, "quota 3", key); !d.Allowed || d.Remaining != 1 {
			t.Errorf("second request for %s, at the node that has left: %+v", key, d)
		}
	}
	if err := second.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
	for _, key := range keys {
		if last, none := takeFromHolder(t, first, "quota 3", key), takeFromHolder(t, first, "quota 3", key); !last.Allowed || none.Allowed {
			t.Errorf("third request for %s: %+v, fourth: %+v", key, last, none)
		}
	}
}

func TestOnlyRefillIsGrantedAfterClose(t *testing.T) {
	testtier.Realtime(t)
	f := start(t, noria.Config{})
	spent, fast := noria.Unnamed(f, "5/h"), noria.Unnamed(f, "1000/s")
	if got := countAllowed(t, spent, "k", 6); got != 5 {
		t.Errorf("allows %d requests, want 5", got)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if d := spent.Take(t.Context(), "k", 1); d.Allowed || !d.Degraded || d.RetryAfter > 12*time.Minute {
		t.Errorf("after Close: %+v, want a denial until the next token", d)
	}
	if err := fast.Wait(t.Context(), "other"); err != nil {
		t.Errorf("Wait for the next token after Close: %v", err)
	}
	for _, c := range []struct {
		rule bucket.OnLost
		want bool
	}{{bucket.Allow, true}, {bucket.Deny, false}} {
		l, err := f.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit("5/h"), OnLost: c.rule})
		if err != nil {
			t.Fatal(err)
		}
		if got := l.Allow(t.Context(), "k"); got != c.want {
			t.Errorf("after Close the rule %v allows: %v", c.rule, got)
		}
	}
}

func TestNewLimiterRequiresLimit(t *testing.T) {
	testtier.Realtime(t)
	if _, err := start(t, noria.Config{}).NewLimiter(limiter.Config{}); !errors.Is(err, limiter.ErrConfig) ||
		!strings.Contains(err.Error(), "Limit is required") {
		t.Errorf("NewLimiter without a limit: %v", err)
	}
}

func TestOnDecision(t *testing.T) {
	testtier.Realtime(t)
	type seen struct {
		key     string
		limit   bucket.Limit
		allowed bool
	}
	var mu sync.Mutex
	var all []seen
	f := start(t, noria.Config{})
	f.OnDecision(func(key string, limit bucket.Limit, d bucket.Decision, took time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, seen{key, limit, d.Allowed})
		if took <= 0 {
			t.Errorf("the decision on %s took %v", key, took)
		}
	})
	once := bucket.MustParseLimit("quota 1")
	countAllowed(t, noria.Unnamed(f, "quota 1"), "a", 2)
	if _, err := f.CheckAll(t.Context(), []bucket.Request{{Key: "b", Limit: once, Cost: 1}, {Key: "c", Limit: once, Cost: 1}}); err != nil {
		t.Error(err)
	}
	if _, err := f.CheckAll(t.Context(),
		[]bucket.Request{{Key: "c", Limit: once, Cost: 1}, {Key: "d", Limit: once, Cost: 1}, {Key: "e", Limit: once}}); err != nil {
		t.Error(err)
	}
	want := []seen{{"a", once, true}, {"a", once, false}, {"b", once, true}, {"c", once, true}, {"c", once, false}}
	if len(all) != len(want) {
		t.Fatalf("got %v, want %v", all, want)
	}
	for i := range want {
		if all[i] != want[i] {
			t.Errorf("got %v, want %v", all[i], want[i])
		}
	}
}

func TestLimiterEdgeCases(t *testing.T) {
	testtier.Realtime(t)
	f := start(t, noria.Config{})
	l := noria.Unnamed(f, "quota 1")
	for _, key := range []string{"", "\xff", strings.Repeat("x", 300), strings.Repeat("x", 10_000)} {
		if got := countAllowed(t, l, key, 2); got != 1 {
			t.Errorf("allows %d requests of %.10q, want 1", got, key)
		}
	}
	if d := l.Take(t.Context(), "fresh", 2); d.Allowed || d.RetryAfter != bucket.Never {
		t.Errorf("Take of more than the burst = %+v", d)
	}
	if d := l.Take(t.Context(), "fresh", -1); d.Allowed {
		t.Errorf("Take of -1 = %+v", d)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if l.Allow(ended, "fresh") {
		t.Error("Allow with an ended ctx = true")
	}
	if err := l.Wait(t.Context(), "fresh"); err != nil {
		t.Error(err)
	}
	if err := l.Wait(t.Context(), "fresh"); !errors.Is(err, cluster.ErrTooLate) {
		t.Errorf("Wait on an exhausted quota = %v, want %v", err, cluster.ErrTooLate)
	}
	for _, wrong := range []string{"", "100", "100/s brust 200", "concurrency 20"} {
		func() {
			defer func() {
				err, ok := recover().(error)
				if !ok || !errors.Is(err, bucket.ErrLimit) && !errors.Is(err, limiter.ErrConfig) || !strings.Contains(err.Error(), wrong) {
					t.Errorf("NamedLimiter(%q) panics with %v", wrong, err)
				}
				t.Log(err)
			}()
			f.NamedLimiter("l", wrong)
		}()
	}
}

func TestAllowWaitsInQueue(t *testing.T) {
	testtier.Realtime(t)
	l := noria.Unnamed(start(t, noria.Config{}), "100/s burst 1 queue 10")
	began := time.Now()
	if got := countAllowed(t, l, "k", 6); got != 6 {
		t.Errorf("allows %d requests, want 6", got)
	}
	if took := time.Since(began); took < 49*time.Millisecond {
		t.Errorf("six requests of 100/s went ahead within %v", took)
	}
}

func TestDefaultLoggerGetsOnlyWarnings(t *testing.T) {
	testtier.Realtime(t)
	before := slog.Default()
	defer slog.SetDefault(before)
	ctx, enough := context.WithCancel(t.Context())
	defer enough()
	out := logBuffer{written: enough}
	slog.SetDefault(slog.New(slog.NewTextHandler(&out, nil)))
	c := noria.Config{
		Name: "a", Listen: "127.0.0.1:0", Join: []string{start(t, noria.Config{Name: "b"}).Addr()}, Node: cluster.Config{Label: "other"},
	}
	if _, err := noria.Start(ctx, c); err == nil {
		t.Error("Start with another label returns no error")
	}
	if text := out.String(); !strings.Contains(text, "level=WARN") || strings.Contains(text, "level=INFO") {
		t.Errorf("logs\n%swant warnings alone", text)
	}
}

type logBuffer struct {
	mu      sync.Mutex
	b       bytes.Buffer
	written func() // called after each line, unless it is nil
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.written != nil {
		defer l.written()
	}
	return l.b.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
