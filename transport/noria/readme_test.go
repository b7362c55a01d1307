package noria_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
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

// The embedding guide shows the service that Example_service runs.
func TestGuideShowsExample(t *testing.T) {
	page, _ := os.ReadFile(filepath.Join("..", "..", "docs", "start", "embedding.md"))
	example, _ := os.ReadFile("example_service_test.go")
	for _, start := range []string{"fleet, err := ", "logins := "} {
		shown := regexp.MustCompile(start + "[^`]*").FindString(string(page))
		if shown == "" || !strings.Contains(strings.ReplaceAll(string(example), "\n\t", "\n"), shown) {
			t.Errorf("expected an excerpt of example_service_test.go, found:\n%s", shown)
		}
	}
}

func TestRecipesAreExamples(t *testing.T) {
	page, _ := os.ReadFile(filepath.Join("..", "..", "docs", "tasks", "go-recipes.md"))
	file, _ := os.ReadFile("example_recipes_test.go")
	examples := string(file) + strings.ReplaceAll(string(file), "\n\t", "\n")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		t.Error("the page has no recipes")
	}
	for _, block := range blocks {
		if !strings.Contains(examples, block[1]) {
			t.Errorf("expected an excerpt of example_recipes_test.go, found:\n%s", block[1])
		}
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
