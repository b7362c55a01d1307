package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/noriahq/noria/internal/chaos/launch"
)

func moduleDir(ctx context.Context, path string) (string, error) {
	list := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", path)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("go list -m %s: %w", path, err)
	}
	return strings.TrimSpace(string(out)), nil
}

func buildNoria(ctx context.Context, dir string) (string, error) {
	root, err := moduleDir(ctx, "github.com/noriahq/noria")
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "noria")
	return binary, launch.Build(ctx, root, binary, "./cmd/noria")
}

func buildGubernator(ctx context.Context, dir string) (string, error) {
	here, err := moduleDir(ctx, "github.com/noriahq/noria/e2e/compare")
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "gubernator")
	return binary, launch.Build(ctx, filepath.Join(here, "gubernator"), binary, ".", "-trimpath")
}

// versionOf returns the version number that a program prints.
func versionOf(ctx context.Context, program, arg string) string {
	out, _ := exec.CommandContext(ctx, program, arg).CombinedOutput() // a failure prints no version
	return cmp.Or(string(regexp.MustCompile(`\d+\.\d+\.\d+`).Find(out)), "(unknown version)")
}
