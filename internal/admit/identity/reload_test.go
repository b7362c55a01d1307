package identity_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/internal/watch"
)

type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

func (l *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// run starts f, and returns halfway between two file polls so that changes fall between them.
func run(t *testing.T, f *identity.Finder) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- f.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run returns %v", err)
		}
	})
	time.Sleep(watch.Every / 2)
}

func authenticates(t *testing.T, f *identity.Finder, secret string) bool {
	t.Helper()
	c, err := f.Caller(bearer(secret))
	if err != nil && !errors.Is(err, identity.ErrCredentials) {
		t.Errorf("Caller returns %v", err)
	}
	return err == nil && !c.Anonymous
}

// Changes apply within seconds. An invalid file keeps the old keys and logs one error.
func TestKeyFileChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l logBuffer
		path := writeTempFile(t, "keys.yaml", []byte(keysOf("one", "kim", "two", "tom")))
		f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}, Logger: l.logger()})
		run(t, f)
		rewrite(t, path, keysOf("two", "tom", "three", "uma"), 1)
		time.Sleep(3 * time.Second)
		if authenticates(t, f, "one") || !authenticates(t, f, "two") || !authenticates(t, f, "three") {
			t.Error("the changed file is not in use")
		}
		for i, bad := range []string{"keys: nonsense", keysOf("one", "kim") + "more: 1\n"} {
			rewrite(t, path, bad, 2+i)
			time.Sleep(30 * time.Second)
			if authenticates(t, f, "one") || !authenticates(t, f, "two") || l.count("reload failed") != i+1 {
				t.Errorf("%q: the old keys are not in use, or the log has %d errors", bad, l.count("reload failed")-i)
			}
		}
		rewrite(t, path, keysOf("one", "kim"), 9)
		time.Sleep(3 * time.Second)
		if !authenticates(t, f, "one") || authenticates(t, f, "two") || l.count("reloaded") != 2 {
			t.Error("a good file after bad ones is not in use")
		}
	})
}

// Removing a key invalidates even its cached tokens.
func TestKeySetFileChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newEd("old"), newEd("next")
		path := writeTempFile(t, "jwks.json", jwks(old))
		f := newFinder(t, identity.Config{
			Identities: policy.Identities{JWT: &policy.JWT{JWKSFile: path}}, Now: func() time.Time { return noon },
		})
		run(t, f)
		oldToken, nextToken := old.token(validClaims(), nil), next.token(validClaims(), nil)
		for i, c := range []struct {
			set       string
			old, next bool
		}{{string(jwks(old, next)), true, true}, {string(jwks(next)), false, true}, {"nonsense", false, true}} {
			rewrite(t, path, c.set, 1+i)
			time.Sleep(3 * time.Second)
			if o, n := authenticates(t, f, oldToken), authenticates(t, f, nextToken); o != c.old || n != c.next {
				t.Errorf("with %.40s... the tokens are valid: %v, %v, want %v, %v", c.set, o, n, c.old, c.next)
			}
		}
	})
}

// A cached token's Namesake (same ID as an API key) follows the key file.
func TestNamesakeChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, path := newEd("d"), writeTempFile(t, "keys.yaml", []byte(keysOf("one", "tom")))
		f := newFinder(t, identity.Config{Now: func() time.Time { return noon }, Identities: policy.Identities{
			Keys: &policy.Keys{File: path}, JWT: &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(s))},
		}})
		run(t, f)
		token := bearer(s.token(with(validClaims(), "sub", "kim"), nil))
		for i, c := range []struct {
			owner string
			want  bool
		}{{"tom", false}, {"kim", true}, {"uma", false}} {
			rewrite(t, path, keysOf("one", c.owner), 1+i)
			time.Sleep(3 * time.Second)
			if got, err := f.Caller(token); err != nil || got.Namesake != c.want {
				t.Errorf("with a key of %s a token for kim is %+v's, %v, want a namesake: %t", c.owner, got, err, c.want)
			}
		}
	})
}

// An issuer is an in-memory JWKS server.
type issuer struct {
	client  *http.Client
	handler atomic.Pointer[http.HandlerFunc]
	fetches atomic.Int64
}

func newIssuer(t *testing.T, set []byte) *issuer {
	t.Helper()
	network := clustertest.NewNet(1)
	l, err := network.Listen("10.0.0.1:80")
	if err != nil {
		t.Fatal(err)
	}
	i := &issuer{}
	i.setKeySet(set)
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i.fetches.Add(1)
		(*i.handler.Load())(w, r)
	})}
	go func() { _ = s.Serve(l) }()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Dial(ctx, "10.0.0.2", addr)
	}}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		_ = s.Close()
	})
	i.client = &http.Client{Transport: transport}
	return i
}

func (i *issuer) setHandler(f http.HandlerFunc) { i.handler.Store(&f) }

func (i *issuer) setKeySet(set []byte) {
	i.setHandler(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(set) })
}

func (i *issuer) config(l *logBuffer) identity.Config {
	return identity.Config{
		Identities: policy.Identities{JWT: &policy.JWT{JWKSURL: "http://10.0.0.1/jwks", Refresh: 10 * time.Minute}},
		Client:     i.client, Logger: l.logger(),
	}
}

func longLivedToken(s signer) string {
	return s.token(with(validClaims(), "exp", time.Now().Add(1000*time.Hour).Unix()), nil)
}

func TestFirstRequestsShareOneFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newEd("d")
		i := newIssuer(t, nil)
		i.setHandler(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second)
			_, _ = w.Write(jwks(s))
		})
		f := newFinder(t, i.config(new(logBuffer)))
		run(t, f)
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				if !authenticates(t, f, longLivedToken(s)) {
					t.Error("a token is rejected at the start")
				}
			})
		}
		wg.Wait()
		if got := i.fetches.Load(); got != 1 {
			t.Errorf("the key set was fetched %d times, want 1", got)
		}
	})
}

// A new key works immediately, and a removed one stops working after a refresh.
func TestRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newEd("old"), newEd("next")
		i := newIssuer(t, jwks(old))
		f := newFinder(t, i.config(new(logBuffer)))
		run(t, f)
		oldToken := longLivedToken(old)
		if !authenticates(t, f, oldToken) {
			t.Fatal("the first token is rejected")
		}
		time.Sleep(6 * time.Second)
		i.setKeySet(jwks(old, next))
		if !authenticates(t, f, longLivedToken(next)) || !authenticates(t, f, oldToken) {
			t.Error("a token with the new or the old key is rejected")
		}
		i.setKeySet(jwks(next))
		time.Sleep(10 * time.Minute) // the refresh interval
		if authenticates(t, f, oldToken) {
			t.Error("a token is accepted after its key was removed")
		}
		if !authenticates(t, f, longLivedToken(next)) {
			t.Error("a token with the new key is rejected")
		}
	})
}

func TestUnknownKidsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newEd("d")
		i := newIssuer(t, jwks(s))
		f := newFinder(t, i.config(new(logBuffer)))
		run(t, f)
		token, began := longLivedToken(s), time.Now()
		authenticates(t, f, token)
		for n := range 2_000 {
			if authenticates(t, f, s.withKid(string(rune('a'+n%26))+"-made-up").token(validClaims(), nil)) || !authenticates(t, f, token) {
				t.Fatal("a token with a made-up key is accepted, or another is rejected")
			}
			time.Sleep(50 * time.Millisecond)
		}
		took := time.Since(began)
		if got, most := i.fetches.Load(), 1+int64(took/(5*time.Second)); got > most || got < 2 {
			t.Errorf("the issuer was called %d times in %v, want 2 to %d", got, took, most)
		}
	})
}

// Failures keep the old keys, and are retried more often than the refresh interval.
func TestIssuerFails(t *testing.T) {
	testtier.Slow(t)
	for name, response := range map[string]http.HandlerFunc{
		"down": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"error": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			_, _ = w.Write(jwks(newEd("other")))
		},
		"nonsense":  func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>") },
		"no keys":   func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"keys":[]}`) },
		"elsewhere": func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/jwks", http.StatusFound) },
		"slow":      func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"endless": func(w http.ResponseWriter, r *http.Request) {
			for r.Context().Err() == nil {
				if _, err := w.Write(make([]byte, 64<<10)); err != nil {
					return
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var l logBuffer
				s := newEd("d")
				i := newIssuer(t, jwks(s))
				f := newFinder(t, i.config(&l))
				run(t, f)
				token := longLivedToken(s)
				if !authenticates(t, f, token) {
					t.Fatal("the first token is rejected")
				}
				i.setHandler(response)
				time.Sleep(time.Hour)
				calls := i.fetches.Load()
				if !authenticates(t, f, token) || l.count("keeping the previous keys") == 0 {
					t.Error("the old keys are not in use, or the log has no error")
				}
				if calls < 60 || calls > 2000 {
					t.Errorf("the issuer was called %d times in an hour, want 60 to 2000", calls)
				}
				next := newEd("next")
				i.setKeySet(jwks(next))
				time.Sleep(time.Minute)
				if authenticates(t, f, token) || !authenticates(t, f, longLivedToken(next)) {
					t.Error("the issuer works again, but its keys are not in use")
				}
			})
		})
	}
}

// Before the first fetch, well-formed tokens get ErrUnavailable after a short wait.
func TestNoKeysYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIssuer(t, nil)
		i.setHandler(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		f := newFinder(t, i.config(new(logBuffer)))
		run(t, f)
		for range 20 {
			began := time.Now()
			if c, err := f.Caller(bearer(longLivedToken(newEd("d")))); !errors.Is(err, identity.ErrUnavailable) {
				t.Errorf("Caller returns %+v, %v, want ErrUnavailable", c, err)
			}
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("Caller took %v, want 2s at most", took)
			}
			time.Sleep(time.Second)
		}
		if c, err := f.Caller(bearer("a.b.c")); !errors.Is(err, identity.ErrCredentials) {
			t.Errorf("Caller of nonsense returns %+v, %v", c, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		began := time.Now()
		_, err := f.Caller(bearer(longLivedToken(newEd("d"))).WithContext(ctx))
		if time.Since(began) > 0 || err == nil {
			t.Errorf("Caller waits though the request was canceled, %v", err)
		}
	})
}

func TestReloadReusesKeysOfSameURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newEd("d")
		i := newIssuer(t, jwks(s))
		first := newFinder(t, i.config(new(logBuffer)))
		run(t, first)
		token := longLivedToken(s)
		if !authenticates(t, first, token) {
			t.Fatal("the token is rejected")
		}
		i.setHandler(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		c := i.config(new(logBuffer))
		c.Before = first
		if second := newFinder(t, c); !authenticates(t, second, token) {
			t.Error("the token is rejected by the new Finder")
		}
		c.Identities.JWT.Issuer = "another"
		if second := newFinder(t, c); authenticates(t, second, token) {
			t.Error("a token is accepted because it was valid by other rules")
		}
		elsewhere := i.config(new(logBuffer))
		elsewhere.Before, elsewhere.Identities.JWT.JWKSURL = first, "http://10.0.0.1/other"
		if _, err := newFinder(t, elsewhere).Caller(bearer(token)); !errors.Is(err, identity.ErrUnavailable) {
			t.Errorf("with keys from elsewhere Caller returns %v", err)
		}
	})
}
