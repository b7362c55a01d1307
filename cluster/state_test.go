package cluster

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The core is the state machine for partition ownership. Boot is a node's incarnation number.

var testWallTime = time.Date(2026, 3, 5, 12, 0, 0, 0, time.UTC)

type nullTransport struct{}

func (nullTransport) Listen() (string, error) { return "127.0.0.1:1", nil }
func (nullTransport) Serve(ctx context.Context, _ protocol.Hello, _ protocol.Handler) error {
	<-ctx.Done()
	return ctx.Err()
}
func (nullTransport) Peer(ring.Member, string) protocol.Peer { return nil }
func (nullTransport) Handshake(context.Context, string) (protocol.Hello, error) {
	return protocol.Hello{}, net.ErrClosed
}
func (nullTransport) Close() error { return nil }

// stateNode returns a node loaded from dir, with a fixed wall clock.
func stateNode(t *testing.T, dir string, wall time.Time) (n *Node, end func()) {
	t.Helper()
	d, err := snapshot.Open(dir, "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	n, err = New(Config{Name: "a", Transport: nullTransport{}, State: d})
	if err != nil {
		t.Fatal(err)
	}
	n.journal.WallTime = func() time.Time { return wall }
	n.saver.Load(t.Context())
	n.saver.BeginJournal()
	v, err := n.peers.NewView(&peers.View{}, []gossip.Member{{ID: "a"}}, "")
	if err != nil {
		t.Fatal(err)
	}
	n.driver.Step(func(c *core.Core, now bucket.Instant) {
		c.View(now, core.View{Members: []core.Member{{ID: "a", Boot: n.self.boot}}, Table: v.Table})
		for i := 0; i < 100 && c.Wants() > 0; i++ { // a core starts only some of the partitions in one step
			c.Tick(now)
		}
	})
	if held := driver.Read(n.driver, (*core.Core).Held); held != v.Table.Params().Partitions {
		t.Fatalf("a node alone holds %d partitions", held)
	}
	return n, func() { _ = d.Close() }
}

// tokens charges the given cost to key, and returns how many tokens are left.
func tokens(t *testing.T, n *Node, key, limit string, cost int64) int64 {
	t.Helper()
	l, err := bucket.ParseLimit(limit)
	if err != nil {
		t.Fatal(err)
	}
	p := int(ring.Hash(key) % 16384)
	d, err := n.store.Take(n.self.now(), p, &bucket.Request{Key: key, Limit: l, Cost: cost})
	if err != nil || cost > 0 && !d.Allowed {
		t.Fatalf("take %d of %s: %+v, %v", cost, key, d, err)
	}
	return d.Remaining
}

func TestSavedBucketsRefillByWallClock(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	saved := time.Date(2026, 3, 5, 12, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		wall       time.Time
		rate, most int64 // range of tokens expected under the rate limit
	}{
		"immediately":          {saved, 0, 0},
		"a minute":             {saved.Add(time.Minute), 10, 10},
		"5 m 59 s":             {saved.Add(6*time.Minute - time.Second), 59, 59},
		"set back by an hour":  {saved.Add(-time.Hour), 0, 0},
		"set back by 60 years": {saved.AddDate(-60, 0, 0), 0, 0},
		"a day":                {saved.AddDate(0, 0, 1), 100, 100},
		"200 years":            {saved.AddDate(200, 0, 0), 100, 100},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			n, end := stateNode(t, dir, saved)
			tokens(t, n, "rate", "10/m burst 100", 100)
			tokens(t, n, "quota", "quota 100", 60)
			n.saver.SaveLast()
			if s := n.stateStatus(); s.Partitions != 16384 || s.Failures > 0 || s.Bytes == 0 {
				t.Fatalf("saved %+v, want all partitions", s)
			}
			end()
			n, end = stateNode(t, dir, c.wall)
			defer end()
			if got := tokens(t, n, "rate", "10/m burst 100", 0); got < c.rate || got > c.most+1 {
				t.Errorf("%d tokens are left of a rate, want %d to %d", got, c.rate, c.most)
			}
			if got := tokens(t, n, "quota", "quota 100", 0); got != 40 {
				t.Errorf("%d tokens are left of a quota, want 40", got)
			}
			if s := n.stateStatus(); s.Loaded != 16384 || s.Unmerged != 0 || s.Skipped != 0 {
				t.Errorf("status %+v, want all partitions loaded and merged", s)
			}
		})
	}
}

// Otherwise peers would prefer the old process.
func TestBootIncreasesDespiteClockRollback(t *testing.T) {
	dir := t.TempDir()
	d, err := snapshot.Open(dir, "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	ahead := uint64(time.Now().Add(time.Hour).UnixNano())
	if _, err := d.Write(snapshot.Head{Boot: ahead}, func(*snapshot.Writer) error { return nil }); err != nil {
		t.Fatal(err)
	}
	_ = d.Close()
	n, end := stateNode(t, dir, time.Now())
	defer end()
	if n.self.boot != ahead+1 || n.self.hello().Boot != ahead+1 ||
		driver.Read(n.driver, func(c *core.Core) uint64 { return c.Boot }) != ahead+1 {
		t.Errorf("boot %d, want %d", n.self.boot, ahead+1)
	}
}

func TestFailedSaveKeepsSnapshotAndJournal(t *testing.T) {
	testtier.Slow(t)
	if os.Geteuid() == 0 {
		t.Log("as root: a directory in the way instead of one that is not writable")
	}
	dir := t.TempDir()
	n, end := stateNode(t, dir, time.Now())
	tokens(t, n, "quota", "quota 100", 60)
	n.saver.Save(t.Context(), 0, false)
	if err := os.MkdirAll(filepath.Join(dir, "buckets.new", "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	tokens(t, n, "quota", "quota 100", 10)
	n.driver.Step((*core.Core).Tick)
	n.saver.Save(t.Context(), 0, false)
	if s := n.stateStatus(); s.Failures != 1 || s.Partitions != 16384 {
		t.Errorf("status %+v, want one failure and what was saved before", s)
	}
	end()
	n, end = stateNode(t, dir, time.Now())
	defer end()
	if got := tokens(t, n, "quota", "quota 100", 0); got != 30 {
		t.Errorf("%d tokens are left, want 30", got)
	}
}

func TestNewRejectsInvalidState(t *testing.T) {
	dir := t.TempDir()
	d, err := snapshot.Open(dir, "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if _, err := New(Config{Name: "a", Transport: nullTransport{}, State: d, Role: RoleGateway}); err == nil {
		t.Error("New takes a gateway with a State")
	}
	if _, err := New(Config{Name: "a", Transport: nullTransport{}, State: d, StateEvery: time.Millisecond}); err == nil {
		t.Error("New takes a StateEvery of 1ms")
	}
	if _, err := d.Write(snapshot.Head{Ring: "other"}, func(*snapshot.Writer) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := New(Config{Name: "a", Transport: nullTransport{}, State: d}); err == nil {
		t.Error("New takes what was saved with another ring")
	}
}

func BenchmarkState(b *testing.B) {
	d, err := snapshot.Open(b.TempDir(), "a", "noria")
	if err != nil {
		b.Fatal(err)
	}
	defer d.Close()
	n, err := New(Config{Name: "a", Transport: nullTransport{}, State: d})
	if err != nil {
		b.Fatal(err)
	}
	v, err := n.peers.NewView(&peers.View{}, []gossip.Member{{ID: "a"}}, "")
	if err != nil {
		b.Fatal(err)
	}
	n.driver.Step(func(c *core.Core, now bucket.Instant) {
		c.View(now, core.View{Members: []core.Member{{ID: "a", Boot: n.self.boot}}, Table: v.Table})
		for i := 0; i < 100 && c.Wants() > 0; i++ { // a core starts only some of the partitions in one step
			c.Tick(now)
		}
	})
	const keys = 1_000_000
	req := bucket.Request{Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1000}, Cost: 3}
	for i := range keys {
		req.Key = "tenant/" + time.Duration(i).String()
		if _, err := n.store.Take(n.self.now(), int(ring.Hash(req.Key)%16384), &req); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("save", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			n.saver.Save(context.Background(), 0, false)
		}
		b.ReportMetric(float64(n.stateStatus().Bytes)/keys, "bytes/key")
	})
	b.Run("load", func(b *testing.B) {
		for b.Loop() {
			m, err := New(Config{Name: "a", Transport: nullTransport{}, State: d})
			if err != nil {
				b.Fatal(err)
			}
			m.saver.Load(context.Background())
			m.saver.BeginJournal()
			if got := m.stateStatus().Loaded; got != 16384 {
				b.Fatalf("%d partitions loaded", got)
			}
		}
	})
}

// A directory stays locked from New until its node is both closed and stopped, and no longer.
func TestStateDirIsReleasedByClose(t *testing.T) {
	c := Config{Name: "a", Transport: nullTransport{}, StateDir: t.TempDir()}
	bad := c
	bad.GossipAdvertise = "not an address"
	if _, err := New(bad); !errors.Is(err, ErrConfig) {
		t.Fatalf("New with a bad address = %v, want ErrConfig", err)
	}
	n, err := New(c)
	if err != nil {
		t.Fatalf("after a failed New: %v", err)
	}
	if _, err := New(c); !errors.Is(err, ErrStateDir) || !errors.Is(err, snapshot.ErrInUse) {
		t.Errorf("a second New = %v, want ErrStateDir and ErrInUse", err)
	}
	if err := errors.Join(n.Close(), n.Close()); err != nil {
		t.Fatal(err)
	}
	if err := n.Run(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("Run after Close = %v, want ErrClosed", err)
	}
	if n, err = New(c); err != nil {
		t.Fatalf("after Close: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// A slowClosingTransport keeps Run from returning until closed is closed.
type slowClosingTransport struct {
	nullTransport
	closed chan struct{}
}

func (t slowClosingTransport) Close() error {
	<-t.closed
	return nil
}

// A node that is still stopping may write, so the next one must not get its directory yet.
func TestStateDirStaysLockedUntilRunReturns(t *testing.T) {
	transport := slowClosingTransport{closed: make(chan struct{})}
	c := Config{Name: "a", Transport: transport, Gossip: "127.0.0.1:0", StateDir: t.TempDir()}
	n, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- n.Run(t.Context()) }()
	<-n.Opened()
	closeErr := n.Close()
	if _, err := New(c); !errors.Is(err, snapshot.ErrInUse) {
		t.Errorf("New while Run is returning = %v, want ErrInUse", err)
	}
	close(transport.closed)
	if err := errors.Join(closeErr, <-ended); err != nil {
		t.Fatal(err)
	}
	if n, err = New(c); err != nil {
		t.Fatalf("after Run: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// Leave can still save after Run has ended, so only Close releases the directory.
func TestStateDirOutlastsRun(t *testing.T) {
	c := Config{Name: "a", Transport: nullTransport{}, Gossip: "127.0.0.1:0", StateDir: t.TempDir()}
	n, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-n.Opened(); cancel() }()
	if err := n.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := New(c); !errors.Is(err, snapshot.ErrInUse) {
		t.Errorf("New after Run = %v, want ErrInUse", err)
	}
}
