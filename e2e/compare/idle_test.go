package main

import (
	"os"
	"runtime"
	"testing"
	"time"
)

// The cost of a process has the processor time that it uses, and its memory.
func TestCostOf(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has /proc")
	}
	before, err := costOf(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); time.Since(began) < 20*time.Millisecond; { // works
	}
	after, err := costOf(os.Getpid())
	if err != nil || after.time <= before.time || after.shared <= 0 || after.resident-after.shared < 1e6 {
		t.Errorf("costs %+v and then %+v, %v; want more time, pages of the binary, and some MB besides", before, after, err)
	}
	if _, err := costOf(-1); err == nil {
		t.Error("a process that does not exist has a cost")
	}
}
