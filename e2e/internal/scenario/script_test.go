package scenario

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseRejectsInvalidScripts(t *testing.T) {
	for text, expected := range map[string]string{
		"# comment\nreboot a":                 "line 2: reboot a: unknown command",
		"cluster tls":                         "unknown option",
		"cluster auto=many":                   "invalid value",
		"cluster latency=-1s":                 "invalid value",
		"cluster state auto=3":                "state excludes auto",
		"start a\ncluster dns":                "must precede",
		"wait":                                "positive duration",
		"start a\nslow a":                     "positive duration",
		"settle a":                            "too many arguments",
		"start":                               "expected node names",
		"start a/b":                           "lowercase letters",
		"kill a":                              "a is not started",
		"start a a":                           "a is running",
		"start a\nwipe a":                     "a is running",
		"start a\nvanish a\nstop a":           "a is dead",
		"start a b\npartition a\npartition b": "heal the previous partition",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%q: got %v, expected %q", text, err, expected)
		}
	}
}

// A seed determines its script, whose text parses back to it.
func TestGeneratedScriptsRoundTrip(t *testing.T) {
	for seed := range uint64(200) {
		if diff := cmp.Diff(Generate(seed), mustParse(t, Generate(seed).String())); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
}

func TestGeneratorUsesEveryCommand(t *testing.T) {
	expected := map[Verb]bool{}
	for _, v := range []Verb{
		Start, Stop, Kill, Vanish, Wipe, Partition, Heal, List, Unlist, Wait, Idle, Ready, Drained, Settle, Pause, Slow, Resume,
		Split, Acquire, Reset,
	} {
		expected[v] = true
	}
	got := map[Verb]bool{}
	for seed := range uint64(100) {
		for _, step := range Generate(seed).Steps {
			got[step.Verb] = true
		}
	}
	if diff := cmp.Diff(expected, got); diff != "" {
		t.Error(diff)
	}
}
