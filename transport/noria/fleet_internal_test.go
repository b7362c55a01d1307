package noria

import (
	"log/slog"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/peer"
)

// On a busy host, Start may time out and Close follow before the node has opened its ports.
func TestCloseBeforeOpeningIsNoError(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	transport, err := peer.New(peer.Config{})
	if err != nil {
		t.Fatal(err)
	}
	node, err := cluster.New(cluster.Config{Name: "a", Transport: transport, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	r := &nodeRun{node: node, ended: make(chan struct{})}
	_ = node.Close() // end reports its error
	r.serve(t.Context(), log)
	if err := r.end(); err != nil {
		t.Errorf("Close: %v", err)
	}
}

// Unnamed returns a Limiter without a name, whose keys are those of its buckets.
func Unnamed(f *Fleet, limit string) *Limiter {
	return must(f.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit(limit)}))
}
