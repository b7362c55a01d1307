package launch

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
)

// Find sees every line once, both earlier and later ones, and returns when the log ends.
func TestLogFind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog(10)
		_, _ = l.Write([]byte("one\ntw")) // Write of a Log never fails
		var seen []string
		found := make(chan string)
		go func() {
			line, err := l.Find(t.Context(), func(line string) bool {
				seen = append(seen, line)
				return strings.HasPrefix(line, "th")
			})
			found <- line
			if err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		_, _ = l.Write([]byte("o\nthr"))
		synctest.Wait()
		_, _ = l.Write([]byte("ee\nfour\n"))
		if got := <-found; got != "three" {
			t.Errorf("Find = %q, want three", got)
		}
		if diff := cmp.Diff([]string{"one", "two", "three"}, seen); diff != "" {
			t.Errorf("lines shown differ (-want +got):\n%s", diff)
		}
	})
}

// Find returns when the process or the context has ended.
func TestLogFindEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog(10)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		never := func(string) bool { return false }
		if _, err := l.Find(ctx, never); err == nil {
			t.Error("Find with an ended context: no error")
		}
		_, _ = l.Write([]byte("rest"))
		l.end()
		if _, err := l.Find(t.Context(), never); err == nil || err.Error() != "log ended after 1 lines" {
			t.Errorf("Find in a log that ended: %v, want log ended after 1 lines", err)
		}
		if got := l.String(); got != "rest" {
			t.Errorf("log = %q, want rest", got)
		}
	})
}

// A log detects a crash, but not a log line that only contains the word panic.
func TestCrashDetection(t *testing.T) {
	cases := []struct{ log, want string }{
		{"", ""},
		{`{"msg":"ready"}`, ""},
		{`{"msg":"panic: no"}`, ""},
		{"one\npanic: oh\n\ngoroutine 1 [running]:", "panic: oh"},
		{"fatal error: all goroutines are asleep - deadlock!", "fatal error: all goroutines are asleep - deadlock!"},
		{"==================\nWARNING: DATA RACE\nWrite at", "WARNING: DATA RACE"},
	}
	for _, c := range cases {
		l := newLog(1)
		_, _ = l.Write([]byte(c.log + "\n"))
		if got := l.State().Breakdown; got != c.want {
			t.Errorf("breakdown(%q) = %q, want %q", c.log, got, c.want)
		}
	}
}

// A log keeps its last lines, and its state includes the earlier ones. A search continues where the last one ended.
func TestLogIsBounded(t *testing.T) {
	l := newLog(2)
	_, _ = l.Write([]byte(`{"msg":"ready","node":"a","api":"x:1"}` + "\n" + `{"msg":"members changed","lost":["b"]}` + "\none\ntwo\n"))
	if got, want := l.State(), (State{API: "x:1", Node: "a", Ready: true, Changes: 1}); got != want {
		t.Errorf("state is %+v, want %+v", got, want)
	}
	at := 0
	for _, want := range []string{"one", "two"} {
		line, next, err := l.FindFrom(t.Context(), at, func(string) bool { return true })
		at = next
		if line != want || err != nil {
			t.Errorf("FindFrom = %q, %v, want %q", line, err, want)
		}
	}
	_, _ = l.Write(make([]byte, maxLine))
	if lines := l.Lines(); len(lines) != 2 || len(lines[1]) != maxLine || len(l.rest) != 0 {
		t.Errorf("a line without an end leaves %d lines and %d more bytes, want 2 and 0", len(lines), len(l.rest))
	}
}

// The end of a step-down is distinguished from the loss of a member.
func TestReassigned(t *testing.T) {
	var s State
	s.observe(`{"msg":"members changed","member_count":3}`)
	s.observe(`{"msg":"members changed","member_count":2,"lost":["b"]}`)
	if s.Changes != 2 || s.Reassigned != 1 {
		t.Errorf("%d changes, %d of them reassignments; expected 2 and 1", s.Changes, s.Reassigned)
	}
}
