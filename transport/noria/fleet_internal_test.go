package noria

import (
	"log/slog"
	"testing"

	"github.com/noriahq/noria/cluster"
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
