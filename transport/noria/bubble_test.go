package noria_test

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func TestStartRejectsSynctestBubble(t *testing.T) {
	testtier.Realtime(t)
	synctest.Test(t, func(t *testing.T) {
		_, err := noria.Start(t.Context(), noria.Config{Listen: "127.0.0.1:0"})
		if !errors.Is(err, cluster.ErrConfig) || !strings.Contains(err.Error(), "noriatest.Start") {
			t.Errorf("Start = %v, want ErrConfig and a hint at noriatest.Start", err)
		}
	})
}

func TestLinksNoTesting(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	if deps := strings.Fields(string(out)); slices.Contains(deps, "testing") || !slices.Contains(deps, "time") {
		t.Errorf("package noria depends on %v, want time and not testing", deps)
	}
}

// A service's go.sum also gets the modules that the tests of its dependencies import.
func TestEmbeddingAddsNoServerModules(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	list := func(args ...string) []string {
		out, err := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps"}, args...)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(string(out))
	}
	linked := slices.DeleteFunc(list("."), func(pkg string) bool { return !strings.Contains(pkg, "noriahq/noria") })
	if slices.Contains(linked, "github.com/noriahq/noria/transport/client") {
		t.Error("package noria links the remote client")
	}
	for _, pkg := range list(append([]string{"-test"}, linked...)...) {
		for _, heavy := range []string{"envoyproxy", "cel-go", "tiktoken-go", "opentelemetry"} {
			if strings.Contains(pkg, heavy) {
				t.Fatalf("the linked packages or their tests import %s; move such tests to transport/internal/conformance", pkg)
			}
		}
	}
}

// Only a service that imports noriaadmin links the console, and that one does not link CEL or
// register profiles on the default mux.
func TestLinksConsoleOnRequest(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Deps}}", "./noriaadmin", ".", "../middleware").Output()
	if err != nil {
		t.Fatal(err)
	}
	admin, others, _ := strings.Cut(string(out), "\n")
	if !strings.Contains(admin, "internal/admin/console") || strings.Contains(admin, "cel-go") || strings.Contains(admin, "net/http/pprof") {
		t.Errorf("noriaadmin depends on %s, want the console, but neither CEL nor pprof", admin)
	}
	if strings.Contains(others, "internal/admin/console") || strings.Contains(others, "net/http/pprof") {
		t.Error("package noria or middleware links the console or pprof")
	}
}
