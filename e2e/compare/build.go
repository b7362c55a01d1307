package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// moduleDir returns the folder of a module.
func moduleDir(ctx context.Context, path string) (string, error) {
	list := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", path)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("go list -m %s: %w", path, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// goBuild runs go build in dir, and writes the binary of pkg to the given path.
func goBuild(ctx context.Context, dir, binary, pkg string) error {
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-o", binary, pkg)
	build.Dir = dir
	build.Env = append(os.Environ(), "GOWORK=off")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s in %s: %w\n%s", pkg, dir, err, out)
	}
	return nil
}

// buildNoria builds noria in dir and returns the path of the binary.
func buildNoria(ctx context.Context, dir string) (string, error) {
	root, err := moduleDir(ctx, "github.com/noriahq/noria")
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "noria")
	return binary, goBuild(ctx, root, binary, "./cmd/noria")
}

// noria returns the path of the binary noria. The first call builds it in dir.
func (r *run) noria(ctx context.Context, dir string) (string, error) {
	if r.binary == "" {
		r.say("building noria")
		binary, err := buildNoria(ctx, dir)
		if err != nil {
			return "", err
		}
		r.binary = binary
	}
	return r.binary, nil
}

// buildGubernator builds the daemon in the module gubernator, and returns the path of the binary in dir.
func buildGubernator(ctx context.Context, dir string) (string, error) {
	here, err := moduleDir(ctx, "github.com/noriahq/noria/e2e/compare")
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "gubernator")
	return binary, goBuild(ctx, filepath.Join(here, "gubernator"), binary, ".")
}

// freeAddrs returns n loopback addresses with free ports.
func freeAddrs(n int) ([]string, error) {
	var addrs []string
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close() // all are closed at the end, so that no port is returned twice
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}
