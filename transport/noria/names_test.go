package noria_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
)

// conflictWarnings counts warnings about two limits on one key.
type conflictWarnings struct{ atomic.Int64 }

func (w *conflictWarnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "two limits share one key") {
		w.Add(1)
	}
	return len(line), nil
}

// A checkFactory returns a check of the key "ann". name may be empty.
type checkFactory func(t *testing.T, f *noria.Fleet, name, limit string) func() bool

func byLimiter(t *testing.T, f *noria.Fleet, name, limit string) func() bool {
	l := noria.Unnamed(f, limit)
	if name != "" {
		l = f.NamedLimiter(name, limit)
	}
	return func() bool { return l.Allow(t.Context(), "ann") }
}

func byPackageLimiter(t *testing.T, f *noria.Fleet, name, limit string) func() bool {
	l, err := limiter.New(limiter.Config{Cluster: f, Name: name, Limit: bucket.MustParseLimit(limit)})
	if err != nil {
		t.Fatal(err)
	}
	return func() bool {
		d, err := l.Allow(t.Context(), "ann")
		return err == nil && d.Allowed
	}
}

// byMiddleware also checks the other limits with each request.
func byMiddleware(others ...middleware.Met) checkFactory {
	return func(t *testing.T, f *noria.Fleet, name, limit string) func() bool {
		limited, err := middleware.HTTP(middleware.Config{Checker: f}, func(*http.Request) ([]middleware.Met, error) {
			return append([]middleware.Met{middleware.One(name, bucket.MustParseLimit(limit), "ann")}, others...), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return func() bool {
			w := httptest.NewRecorder()
			limited(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
			return w.Code == http.StatusNotFound
		}
	}
}

func startWatched(t *testing.T) (*noria.Fleet, *conflictWarnings) {
	t.Helper()
	warnings := new(conflictWarnings)
	return start(t, noria.Config{Logger: slog.New(slog.NewTextHandler(warnings, nil))}), warnings
}

// Named limits are independent. Unnamed ones share a bucket and warn once.
func TestTwoLimitsOnOneKey(t *testing.T) {
	testtier.Realtime(t)
	for name, way := range map[string]checkFactory{
		"Limiter": byLimiter, "package limiter": byPackageLimiter, "middleware": byMiddleware(),
		"middleware with two limits": byMiddleware(middleware.One("all", bucket.MustParseLimit("1000/s"), "")),
	} {
		t.Run(name, func(t *testing.T) {
			f, warnings := startWatched(t)
			logIn := func(fastName, slowName string) (passed int) {
				fast, slow := way(t, f, fastName, "1000000000/s"), way(t, f, slowName, "5/h")
				for range 50 {
					if fast() && slow() {
						passed++
					}
				}
				return passed
			}
			if passed := logIn("request", "login"); passed != 5 || warnings.Load() != 0 {
				t.Errorf("with names: %d logins and %d warnings, want 5 and 0", passed, warnings.Load())
			}
			if passed := logIn("", ""); passed <= 5 || warnings.Load() != 1 {
				t.Errorf("without names: %d logins and %d warnings, want more than 5 and 1", passed, warnings.Load())
			}
		})
	}
}

// All ways to name a limit lead to the bucket that docs/start/embedding.md shows.
func TestOneNameOneBucket(t *testing.T) {
	testtier.Realtime(t)
	f, warnings := startWatched(t)
	ways := []checkFactory{byLimiter, byPackageLimiter, byMiddleware()}
	for _, want := range []bool{true, false} {
		for i, way := range ways {
			if got := way(t, f, "login", "3/h")(); got != want {
				t.Errorf("way %d is allowed: %v, want %v", i, got, want)
			}
		}
	}
	if err := f.Reset(t.Context(), "5:login3:ann"); err != nil || !byLimiter(t, f, "login", "3/h")() || warnings.Load() != 0 {
		t.Errorf("Reset: %v, with %d warnings; want a full bucket and none", err, warnings.Load())
	}
}

// A peek neither changes the bucket's limit nor warns.
func TestPeekUnderAnotherLimit(t *testing.T) {
	testtier.Realtime(t)
	f, warnings := startWatched(t)
	passed := 0
	for range 20 {
		noria.Unnamed(f, "1000000000/s").Take(t.Context(), "ann", 0)
		passed += countAllowed(t, noria.Unnamed(f, "5/h"), "ann", 1)
	}
	if passed != 5 || warnings.Load() != 0 {
		t.Errorf("%d requests passed, with %d warnings; want 5 and 0", passed, warnings.Load())
	}
}

func TestNamesAndKeysDoNotCollide(t *testing.T) {
	testtier.Realtime(t)
	f, long := start(t, noria.Config{}), strings.Repeat("k", 10_000)
	texts := []string{
		"a", "b", "ab", "a:", ":b", "a:b", "1:a", "1:a1:b", "\x00", "\xff", "\xfe", long, long + "k", long[:96],
		long[:97], limiter.Key(long),
	}
	for _, name := range texts {
		for _, key := range append(texts, "") {
			if got := countAllowed(t, f.NamedLimiter(name, "quota 1"), key, 2); got != 1 {
				t.Errorf("name %.20q, key %.20q: %d allowed, want 1", name, key, got)
			}
		}
	}
}

// Named Slots are independent. Unnamed ones conflict with an unnamed Limiter.
func TestNamedSlots(t *testing.T) {
	testtier.Realtime(t)
	f, warnings := startWatched(t)
	nothing, key := func(context.Context) error { return nil }, strings.Repeat("k", 1000)
	err := f.NamedSlots("exports", "concurrency 1").Run(t.Context(), key, func(ctx context.Context) error {
		if err := f.NamedSlots("exports", "concurrency 1").Run(ctx, key, nothing); !errors.Is(err, noria.ErrBusy) {
			t.Errorf("the same name: %v, want ErrBusy", err)
		}
		return f.NamedSlots("imports", "concurrency 1").Run(ctx, key, nothing)
	})
	if err != nil || warnings.Load() != 0 {
		t.Errorf("another name: %v, with %d warnings", err, warnings.Load())
	}
	unnamedSlots, err := f.NewSlots(limiter.Config{Limit: bucket.MustParseLimit("concurrency 1")})
	if err != nil {
		t.Fatal(err)
	}
	for range 4 {
		noria.Unnamed(f, "5/h").Allow(t.Context(), key)
		_ = unnamedSlots.Run(t.Context(), key, nothing) // only the warning matters
	}
	if warnings.Load() != 1 {
		t.Errorf("%d warnings without names, want 1", warnings.Load())
	}
}

func TestEmptyNamePanics(t *testing.T) {
	testtier.Realtime(t)
	defer func() {
		if err, _ := recover().(error); !errors.Is(err, limiter.ErrConfig) {
			t.Errorf("NamedLimiter panics with %v, want ErrConfig", err)
		}
	}()
	start(t, noria.Config{}).NamedLimiter("", "5/h")
}
