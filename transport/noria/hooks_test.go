package noria

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

// A check that times out does not show that the dry run would have rejected the request.
func TestOnDryRunOmitsTimeouts(t *testing.T) {
	var f Fleet
	f.OnDryRun(func(key string, _ Limit, _ Decision, _ time.Duration) { t.Errorf("OnDryRun reports %s", key) })
	ctx, cancel := problem.WithShadowTimeout(t.Context())
	defer cancel()
	f.callHooks(ctx, *f.hooks.Load(), &bucket.Request{Key: "k"}, &Decision{Degraded: true, Undecided: true}, 0)
}
