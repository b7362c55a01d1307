package api

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// A fake is a Limiter backed by a single store.
type fake struct {
	capability.Limiter // nil

	store *store.Store
	start time.Time

	mu       sync.Mutex
	keep     bool             // record requests; guarded by mu
	received []bucket.Request // guarded by mu
	err      error            // returned by every call; guarded by mu
	status   cluster.Status   // guarded by mu
}

func newFake(t testing.TB) *fake {
	t.Helper()
	store, err := store.New(store.Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	_, bench := t.(*testing.B)
	return &fake{store: store, start: time.Now(), keep: !bench, status: cluster.Status{
		Node: "a", Ready: true, Label: "noria", Epoch: "00c0ffee", Ring: "16384/512/1.25",
		Members:    []cluster.MemberStatus{{ID: "a", Peer: "127.0.0.1:7947", Gossip: "127.0.0.1:7946", Partitions: 16384, Self: true}},
		Partitions: 16384, Keys: 3, Evicted: 4, Degraded: 5, Policy: "00000000000000f0", Policies: 2, Reservations: 6, Uptime: time.Minute,
	}}
}

func (f *fake) Block(_ context.Context, r bucket.Request, d time.Duration) error {
	return f.store.Block(f.now(), 0, &r, d)
}

func (*fake) ExplainUnknown() string { return "" }

func (f *fake) now() bucket.Instant { return bucket.Instant(time.Since(f.start)) }

// begin records rs and returns the injected error.
func (f *fake) begin(rs ...bucket.Request) error {
	f.mu.Lock()
	if f.keep {
		f.received = append(f.received, rs...)
	}
	err := f.err
	f.mu.Unlock()
	return err
}

func (f *fake) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := f.begin(r); err != nil {
		return bucket.Decision{}, err
	}
	d, err := f.store.Take(f.now(), 0, &r)
	d.Node = "a"
	return d, err
}

func (f *fake) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if err := f.begin(); err != nil {
		return nil, err
	}
	results := make([]bucket.Settled, len(s))
	for i := range s {
		var err error
		if results[i], err = f.store.Settle(f.now(), 0, &s[i]); err != nil {
			return nil, err
		}
	}
	return results, nil
}

func (f *fake) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	if err := f.begin(rs...); err != nil {
		return nil, err
	}
	items := make([]store.Item, len(rs))
	for i := range rs {
		items[i].Request = &rs[i]
	}
	if _, err := f.store.TakeAll(f.now(), items, false); err != nil {
		return nil, err
	}
	ds := make(bucket.Decisions, len(rs))
	for i := range items {
		ds[i] = items[i].Decision
		ds[i].Node = "a"
	}
	return ds, nil
}

func (f *fake) Reset(ctx context.Context, key string) error {
	if err := f.begin(bucket.Request{Key: key}); err != nil {
		return err
	}
	return f.store.Reset(0, key)
}

func (f *fake) Status() cluster.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status
}

// fail makes every later call return err.
func (f *fake) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fake) setReady(ready bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.Ready = ready
}

func (f *fake) requests() []bucket.Request {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.received
}

// golden compares got with testdata/NAME.golden. With -update it writes that file first.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".golden")
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(got, string(want)); diff != "" {
		t.Errorf("%s (-got +want; -update rewrites it):\n%s", path, diff)
	}
}

// trimBucketDetail removes error text that package bucket produces and tests.
func trimBucketDetail(detail string) string {
	for _, err := range []error{bucket.ErrLimit, bucket.ErrConflict} {
		if before, _, ok := strings.Cut(detail, err.Error()); ok {
			return before + err.Error() + " ..."
		}
	}
	return detail
}
