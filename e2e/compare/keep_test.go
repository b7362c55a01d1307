package main

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A later run of some services replaces their results, and no others.
func TestKeep(t *testing.T) {
	before := sampleRun().results
	out := filepath.Join(t.TempDir(), "results.md")
	if err := before.write(out); err != nil {
		t.Fatal(err)
	}
	kept, err := readResults(options{out: out}.beside())
	if err != nil {
		t.Fatal(err)
	}
	at := remoteCase{respNoria(1), spread, 1}
	again := results{
		Rounds: 2, Remotes: []*remote{{remoteCase: at, PerSecond: samples{7}}},
		Targets: []verdict{{Target: before.Targets[0].Target, Verdict: "met"}, {Target: "new", Verdict: "met"}},
	}
	for range 2 { // the second time changes nothing
		kept.replace(&again, "RESP")
	}
	if got := kept.remote(at).PerSecond; len(got) != 1 || got[0] != 7 {
		t.Errorf("the service that was measured again has %v, want 7", got)
	}
	want := len(before.Remotes) - len(respOrder())*len(respTables()) + 1 // the others that it selects have failed
	if len(kept.Remotes) != want || len(kept.Targets) != len(before.Targets)+1 || kept.Targets[0].Verdict != "met" || len(kept.Later) != 1 {
		t.Errorf("%d services, %d targets, %d later runs; want %d, %d and 1", len(kept.Remotes), len(kept.Targets), len(kept.Later), want, len(before.Targets)+1)
	}
	if diff := cmp.Diff(before.Heaps, kept.Heaps); diff != "" {
		t.Errorf("other results (-before +after):\n%s", diff)
	}
}
