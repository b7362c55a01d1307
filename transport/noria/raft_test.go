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

const raftProgram = `package main

import (
	"context"

	_ "github.com/hashicorp/raft"
	"github.com/noriahq/noria/transport/noria"
)

func main() {
	fleet, err := noria.Start(context.Background(), noria.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		panic(err)
	}
	fleet.Close()
}
`

// After each command that the manual offers, a module with hashicorp/raft 1.7.3 passes go mod tidy and starts a node.
func TestModuleWithRaft(t *testing.T) {
	testtier.Long(t)
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs", "reference", "go-packages.md"))
	fixes := regexp.MustCompile("`go (mod edit .*hashicorp.*)`").FindAllStringSubmatch(string(page), -1)
	if len(fixes) != 2 {
		t.Fatalf("the manual has %d commands, want 2: %v", len(fixes), err)
	}
	for _, fix := range fixes {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(raftProgram), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{
			{"mod", "init", "orders"},
			{"mod", "edit", "-require", "github.com/hashicorp/raft@v1.7.3", "-replace", "github.com/noriahq/noria=" + root},
			strings.Fields(fix[1]),
			{"mod", "tidy"},
			{"run", "."},
		} {
			cmd := exec.CommandContext(t.Context(), "go", args...)
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("with %s: %s: %v\n%s", fix[0], cmd, err, out)
			}
		}
	}
}
