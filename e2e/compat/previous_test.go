package compat_test

import (
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// The API has no incompatible change since the previous release.
func TestAPIOfPreviousRelease(t *testing.T) {
	testtier.Slow(t)
	const release = "eb1c8a70"
	tool, hash := findAPIDiff(t), harness.Commit(release)
	if hash == "" {
		t.Skipf("this checkout lacks release %s: use a Git clone with full history (git fetch --unshallow)", release)
	}
	root, err := harness.Root()
	must(t, err)
	trackSources(t, root)
	current := tool.export(t, root)
	for _, change := range tool.incompatibleChanges(t, tool.exportCommit(t, root, hash), current) {
		t.Errorf("undo this incompatible change: %s", change)
	}
}
