package noria_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

// Each program in the README compiles as it is.
func TestREADMEPrograms(t *testing.T) {
	testtier.Process(t)
	page, err := os.ReadFile(filepath.Join("..", "..", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```go\n(package main\n.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		t.Fatal("the README has no Go program")
	}
	for _, block := range blocks {
		compile(t, block[1])
	}
}

// The first example of the embedding guide compiles.
func TestGuideProgram(t *testing.T) {
	testtier.Long(t)
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "start", "embedding.md"))
	if err != nil {
		t.Fatal(err)
	}
	body := regexp.MustCompile("(?s)```go\n(.*?)```").FindStringSubmatch(string(page))[1]
	compile(t, `package main
import ("context"; "log"; "net/http"; "os")
import "github.com/noriahq/noria/cluster"
import "github.com/noriahq/noria/transport/middleware"
import "github.com/noriahq/noria/transport/noria"
var mux = http.NewServeMux()
func main() {`+body+"}")
}

// The embedding guide shows the login example.
func TestGuideLogin(t *testing.T) {
	page, _ := os.ReadFile(filepath.Join("..", "..", "docs", "start", "embedding.md"))
	example, _ := os.ReadFile("example_login_test.go")
	shown := regexp.MustCompile("logins := [^`]*").FindString(string(page))
	if shown == "" || !strings.Contains(strings.ReplaceAll(string(example), "\n\t", "\n"), shown) {
		t.Errorf("expected an excerpt of example_login_test.go, found:\n%s", shown)
	}
}

// compile fails t if program, a main.go, does not compile.
func compile(t *testing.T, program string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(file, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "vet", file).CombinedOutput(); err != nil {
		t.Errorf("%v: %s\n%s", err, strings.ReplaceAll(string(out), file, "main.go"), program)
	}
}
