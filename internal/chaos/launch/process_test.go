//go:build unix

package launch

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"
)

// shell starts a script that can read its input, and kills it at the end of the test.
func shell(t *testing.T, script string) *Process {
	t.Helper()
	p, err := Start(Command{Name: "script", Path: "sh", Args: []string{"-c", script}, Env: []string{"NORIA_GIVEN=1"}, Input: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// A process does not inherit settings of noria. If it ends early, all waits return with its output.
func TestEndsEarly(t *testing.T) {
	t.Setenv("NORIA_INHERITED", "1")
	p := shell(t, `printf "given $NORIA_GIVEN, inherited $NORIA_INHERITED."; exit 3`)
	_, notReady := p.WaitReady(t.Context())
	for _, err := range []error{notReady, p.Poll(t.Context(), time.Millisecond, func() error { return errors.New("not yet") })} {
		if err == nil || !regexp.MustCompile("ended|exited").MatchString(err.Error()) ||
			!strings.Contains(err.Error(), "given 1, inherited .") {
			t.Errorf("error is %v, want one with the end and the output", err)
		}
	}
	if status, err := p.Wait(t.Context()); status != 3 || err != nil || p.Alive() {
		t.Errorf("Wait = %d, %v, want 3", status, err)
	}
}

// Stop kills a process that ignores SIGTERM.
func TestStopKillsProcess(t *testing.T) {
	p := shell(t, `trap "" TERM; echo '{"msg":"ready","api":"x:1"}'; read line`)
	if addrs, err := p.WaitReady(t.Context()); err != nil || addrs.API != "x:1" {
		t.Fatalf("WaitReady = %v, %v", addrs, err)
	}
	p.Stop(time.Millisecond)
	if status, err := p.Wait(t.Context()); status != -1 || err != nil {
		t.Errorf("Wait = %d, %v, want -1", status, err)
	}
}
