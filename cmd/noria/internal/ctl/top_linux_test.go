package ctl

import (
	"io"
	"os"
	"strings"
	"testing"
)

func TestTopReadsKeysOnlyFromTerminal(t *testing.T) {
	open := func(path string) *os.File {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	if terminal := open("/dev/ptmx"); keyboard(terminal) != terminal {
		t.Error("top ignores the keys of a terminal")
	}
	for name, stdin := range map[string]io.Reader{"the null device": open(os.DevNull), "a file": open("top.go"), "a string": strings.NewReader("q")} {
		if keyboard(stdin) != nil {
			t.Errorf("top reads keys from %s, and would leave the terminal's replies unread", name)
		}
	}
}
