package bearer_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/internal/watch"
)

const (
	alice = "alices-token-0123456789"
	admin = "admins-token-0123456789"
)

func digest(token string) string {
	sum := sha256.Sum256([]byte(token))
	return "sha256:" + hex.EncodeToString(sum[:])
}

func writeTokenFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func tokensOf(t *testing.T, text string) *bearer.Tokens {
	t.Helper()
	tokens, err := bearer.New(writeTokenFile(t, text), nil)
	if err != nil {
		t.Fatal(err)
	}
	return tokens
}

// Errors give the line number but not its text.
func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "no token found",
		"# alice " + alice:                    "no token found",
		alice:                                 "line 1: expected a name and a token",
		"a b " + alice:                        "line 1: expected a name and a token",
		"a secretsecret":                      "line 1: the token has 12 bytes, expected 16 to 512",
		"a " + strings.Repeat("x", 513):       "line 1: the token has 513 bytes",
		"a secretsecret,secretsecret":         "line 1: the token may only contain letters",
		"ab\x00 " + alice:                     "line 1: the name may only contain letters, digits and",
		strings.Repeat("n", 65) + " " + alice: "line 1: the name has 65 bytes",
		"a sha256:secretsecret":               "line 1: expected 64 hexadecimal digits",
		"a " + alice + "\n\na " + admin:       "line 3: line 1 has the same name",
		"a " + alice + "\nb " + alice:         "line 2: line 1 has the same token",
		"a " + alice + "\nb " + digest(alice): "line 2: line 1 has the same token",
		strings.Repeat("#\n", 1<<19+1):        "more than",
	} {
		all, err := bearer.Parse([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secretsecret") ||
			strings.Contains(err.Error(), alice) {
			t.Errorf("Parse(%.60q) = %v, %v; want %q", text, all, err, want)
		}
	}
	tokens := tokensOf(t, "\uFEFF# who\r\n\r\n  alice\t"+alice+"  \r\nbob "+digest(admin)+"\n")
	for shown, want := range map[string]string{
		alice: "alice", admin: "bob", "": "", alice + "x": "", digest(admin): "", strings.Repeat("x", 1<<20): "",
	} {
		if name, ok := tokens.Name(shown); name != want || ok != (want != "") {
			t.Errorf("Name(%.40q) = %q, %v, want %q", shown, name, ok, want)
		}
	}
	if all, err := bearer.Parse([]byte("\uFEFFa " + alice)); err != nil || all[0].Name != "a" {
		t.Errorf("with a byte order mark it is %v, %v", all, err)
	}
	if name, ok := (*bearer.Tokens)(nil).Name(alice); ok {
		t.Errorf("without tokens one is known, as %q", name)
	}
	if _, err := bearer.New(filepath.Join(t.TempDir(), "none"), nil); !errors.Is(err, bearer.ErrConfig) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("New without a file returns %v", err)
	}
}

// Errors never contain a token.
func FuzzParse(f *testing.F) {
	f.Add([]byte("a " + alice + "\n# x\nb " + digest(admin)))
	f.Add([]byte("a  b\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		all, err := bearer.Parse(b)
		if err != nil {
			for word := range strings.FieldsSeq(string(b)) {
				if len(word) >= bearer.MinToken && strings.Contains(err.Error(), word) {
					t.Errorf("Parse leaks a token: %v", err)
				}
			}
			return
		}
		if len(all) == 0 || len(all) > bearer.MaxTokens {
			t.Errorf("Parse returns %d tokens", len(all))
		}
		for _, one := range all {
			if one.Name == "" || one.Secret != "" && sha256.Sum256([]byte(one.Secret)) != one.Sum {
				t.Errorf("Parse returns %+v", one)
			}
		}
	})
}

// Tokens change with their file. An invalid file changes nothing.
func TestReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := writeTokenFile(t, "a "+alice)
		tokens, err := bearer.New(path, nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- tokens.Run(ctx) }()
		time.Sleep(watch.Every / 2)
		for n, c := range []struct{ text, want string }{{"b " + admin, admin}, {"bad", admin}, {"a " + alice, alice}} {
			at := time.Now().Add(time.Duration(n+1) * time.Minute)
			if err := errors.Join(os.WriteFile(path, []byte(c.text), 0o600), os.Chtimes(path, at, at)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * watch.Every)
			for _, shown := range []string{alice, admin} {
				if _, ok := tokens.Name(shown); ok != (shown == c.want) {
					t.Errorf("with %q in the file, %q is known: %v", c.text, shown, ok)
				}
			}
		}
		cancel()
		<-ended
	})
}

func TestGuard(t *testing.T) {
	reject := func(w http.ResponseWriter, _ *http.Request, err error) {
		http.Error(w, err.Error(), failure.Of(err).Status)
	}
	whole := bearer.Guard{
		Tokens: tokensOf(t, "alice "+alice), Admin: tokensOf(t, "root "+admin), Certificates: true, Basic: true, Refuse: reject,
		Open: func(r *http.Request) bool { return r.URL.Path == "/open" },
	}
	plain := bearer.Guard{Tokens: whole.Tokens, Refuse: reject}
	with := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	for name, c := range map[string]struct {
		guard   bearer.Guard
		path    string
		prepare func(*http.Request)
		want    int
		admin   bool
	}{
		"nothing":           {whole, "/", func(*http.Request) {}, 401, false},
		"a token":           {whole, "/", with("Authorization", "Bearer "+alice), 200, false},
		"lowercase scheme":  {whole, "/", with("Authorization", "bearer "+alice), 200, false},
		"in its own header": {whole, "/", with("X-Noria-Token", alice), 200, false},
		"a wrong one":       {whole, "/", with("Authorization", "Bearer "+alice+"x"), 401, false},
		"a wrong one of its own": {whole, "/", func(r *http.Request) {
			with("X-Noria-Token", "nonsense")(r)
			with("Authorization", "Bearer "+alice)(r)
		}, 401, false},
		"another scheme":        {whole, "/", with("Authorization", "Token "+alice), 401, false},
		"an admin's":            {whole, "/", with("Authorization", "Bearer "+admin), 200, true},
		"an admin's in Basic":   {whole, "/", func(r *http.Request) { r.SetBasicAuth("any", admin) }, 200, true},
		"Basic disabled":        {plain, "/", func(r *http.Request) { r.SetBasicAuth("any", alice) }, 401, false},
		"an open path":          {whole, "/open", func(*http.Request) {}, 200, false},
		"an open path as admin": {whole, "/open", with("Authorization", "Bearer "+admin), 200, true},
		"a certificate": {whole, "/", func(r *http.Request) {
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		}, 200, false},
		"a certificate that nobody verified": {whole, "/", func(r *http.Request) {
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{}}}
		}, 401, false},
		"a certificate where tokens count": {plain, "/", func(r *http.Request) {
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		}, 401, false},
	} {
		t.Run(name, func(t *testing.T) {
			isAdmin := false
			h := c.guard.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				isAdmin = bearer.Admin(r)
				if r.Header.Get("X-Noria-Token") != "" {
					t.Error("the token reaches the handler")
				}
			}))
			r := httptest.NewRequest(http.MethodGet, c.path, nil)
			c.prepare(r)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			if w.Code != c.want || isAdmin != c.admin {
				t.Errorf("status %d, admin %v, want %d, %v", w.Code, isAdmin, c.want, c.admin)
			}
			challenge := strings.Join(w.Header().Values("WWW-Authenticate"), "; ")
			if c.want == 401 && (!strings.HasPrefix(challenge, "Bearer") || strings.Contains(challenge, "Basic") != c.guard.Basic) {
				t.Errorf("the challenge is %q", challenge)
			}
			if strings.Contains(w.Body.String(), "token-0123456789") {
				t.Errorf("the response leaks the token: %s", w.Body)
			}
		})
	}
	if bearer.Admin(httptest.NewRequest(http.MethodGet, "/", nil)) {
		t.Error("a request that came through no guard is an admin's")
	}
}

// Over gRPC the token is metadata, for calls and streams. Open methods need none.
func TestServerOptions(t *testing.T) {
	g := bearer.Guard{Tokens: tokensOf(t, "alice "+alice), Admin: tokensOf(t, "root "+digest(admin))}
	s := grpc.NewServer(g.ServerOptions("/grpc.health.v1.Health/List")...)
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	conn := func(options ...grpc.DialOption) grpc_health_v1.HealthClient {
		return grpc_health_v1.NewHealthClient(grpctest.Dial(t, s, options...))
	}
	c := conn()
	for name, md := range map[string][]string{
		"authorization": {"authorization", "Bearer " + alice}, "own": {"x-noria-token", alice},
		"admin": {"authorization", "bearer " + admin},
		"":      {}, "-wrong": {"authorization", "Bearer nonsense-nonsense"},
		"-two": {"authorization", "Bearer " + alice, "authorization", "Bearer " + alice},
	} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), md...)
		want := codes.OK
		if name == "" || name[0] == '-' {
			want = codes.Unauthenticated
		}
		if _, err := c.Check(ctx, &grpc_health_v1.HealthCheckRequest{}); status.Code(err) != want ||
			err != nil && strings.Contains(err.Error(), "nonsense") {
			t.Errorf("Check with %q: %v, want %v", name, err, want)
		}
		stream, err := c.Watch(ctx, &grpc_health_v1.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != want {
			t.Errorf("Watch with %q: %v, want %v", name, err, want)
		}
	}
	if _, err := c.List(t.Context(), &grpc_health_v1.HealthListRequest{}); err != nil {
		t.Errorf("an open method: %v", err)
	}
	if _, err := conn(grpc.WithPerRPCCredentials(bearer.Credentials{Token: alice, Plain: true})).Check(t.Context(),
		&grpc_health_v1.HealthCheckRequest{}); err != nil {
		t.Errorf("Check with Credentials: %v", err)
	}
	if _, err := grpc.NewClient("x", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithPerRPCCredentials(bearer.Credentials{Token: alice})); err == nil {
		t.Error("a token is sent without TLS by default")
	}
}

func TestRevocationEndsOnlyAffectedStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := writeTokenFile(t, "alice "+alice+"\nbob "+admin)
		tokens, err := bearer.New(path, nil)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = tokens.Run(t.Context()) }()
		s := grpc.NewServer(bearer.Guard{Tokens: tokens}.ServerOptions("/grpc.health.v1.Health/Check")...)
		grpc_health_v1.RegisterHealthServer(s, health.NewServer())
		c := grpctest.Dial(t, s)
		watching := func(token string) <-chan error {
			ended := make(chan error, 1)
			stream, err := grpc_health_v1.NewHealthClient(c).Watch(metadata.AppendToOutgoingContext(t.Context(),
				"x-noria-token", token), &grpc_health_v1.HealthCheckRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			if err != nil {
				t.Fatalf("Watch: %v", err)
			}
			go func() {
				_, err := stream.Recv()
				ended <- err
			}()
			return ended
		}
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		removed, stays := watching(alice), watching(admin)
		write("alice " + digest(alice) + "\nrobert " + admin) // the same tokens under other names
		time.Sleep(time.Minute)
		select {
		case err := <-removed:
			t.Fatalf("a stream ends although its token is there: %v", err)
		default:
		}
		began := time.Now()
		write("robert " + admin)
		if err := <-removed; status.Code(err) != codes.Unauthenticated || time.Since(began) > 10*time.Second {
			t.Errorf("the stream of a removed token ended with %v after %v, want UNAUTHENTICATED within 10s", err, time.Since(began))
		}
		write("robert " + admin + "\nalice " + alice)
		time.Sleep(5 * watch.Every)
		again := watching(alice)
		time.Sleep(time.Minute)
		for name, ended := range map[string]<-chan error{"that was never removed": stays, "that was restored": again} {
			select {
			case err := <-ended:
				t.Errorf("the stream of a token %s has ended: %v", name, err)
			default:
			}
		}
	})
}

// A panic in a stream's handler reaches the interceptors outside the guard, which may recover.
func TestStreamPanics(t *testing.T) {
	caught := make(chan any, 1)
	recovers := grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		defer func() { caught <- recover() }()
		return next(srv, s)
	})
	broken := grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { panic("broken") })
	s := grpc.NewServer(append([]grpc.ServerOption{recovers, broken},
		bearer.Guard{Tokens: tokensOf(t, "alice "+alice)}.ServerOptions()...)...)
	c := grpctest.Dial(t, s)
	if _, err := c.NewStream(metadata.AppendToOutgoingContext(t.Context(), "x-noria-token", alice), &grpc.StreamDesc{},
		"/any.Service/Method"); err != nil {
		t.Fatal(err)
	}
	if got := <-caught; got != "broken" {
		t.Errorf("the interceptor outside catches %v, want the panic", got)
	}
}
