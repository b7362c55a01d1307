package admit_test

import (
	"context"
	"errors"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/auth"
)

// Adapters that share Rules change their policy together, and none changes if one of them cannot serve the new one.
func TestSharedRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, "a").Node("a")
		const route = "routes: {web: {path: /, upstreams: ['http://127.0.0.1:1'], limits: [all]}}"
		r, err := admit.New(admit.Config{Policy: parse(t, "limits: {all: {limit: quota 5}}\n"+route)})
		if err != nil {
			t.Fatal(err)
		}
		sub, err := auth.New(auth.Config{Rules: r, Limiter: node})
		if err != nil {
			t.Fatal(err)
		}
		g, err := gateway.New(gateway.Config{Rules: r, Limiter: node, Dial: dialUpstream})
		if err != nil {
			t.Fatal(err)
		}
		wantAmount := func(want string) {
			t.Helper()
			for _, h := range []http.Handler{sub, g} {
				if got := send(t.Context(), h, auth.Path+"web").Header().Get("X-RateLimit-Limit"); got != want {
					t.Errorf("%T has a limit of %q, want %s", h, got, want)
				}
			}
		}
		if _, err := r.Prepare(parse(t,
			"limits: {all: {limit: quota 7}}\nroutes: {web: {limits: [all]}}")); !errors.Is(err, gateway.ErrConfig) {
			t.Errorf("a route without upstreams: %v, want the gateway's error", err)
		}
		use, err := r.Prepare(parse(t, "limits: {all: {limit: quota 9}}\n"+route))
		if err != nil {
			t.Fatal(err)
		}
		wantAmount("5")
		use()
		wantAmount("9")
	})
}

func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := admit.New(admit.Config{})
		if err != nil {
			t.Fatal(err)
		}
		working := make(chan *admit.Version, 1)
		go r.Follow(t.Context(), func(ctx context.Context, v *admit.Version) {
			working <- v
			<-ctx.Done()
		})
		for range 3 {
			synctest.Wait()
			if len(working) == 0 || <-working != r.Current() {
				t.Fatal("no work for the version in force")
			}
			use, err := r.Prepare(nil)
			if err != nil {
				t.Fatal(err)
			}
			use()
		}
	})
}

func TestPlainMiddlewareLinksNoCEL(t *testing.T) {
	testtier.Slow(t)
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "../../transport/middleware").Output()
	if err != nil {
		t.Fatal(err)
	}
	for pkg := range strings.Lines(string(out)) {
		if strings.Contains(pkg, "cel-go") || strings.HasSuffix(pkg, "internal/policy\n") {
			t.Errorf("package middleware imports %s", pkg)
		}
	}
}
