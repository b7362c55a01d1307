package capability

import (
	"testing"

	"github.com/noriahq/noria/cluster"
)

type wrapper struct{ node *cluster.Node }

func (w wrapper) Node() *cluster.Node { return w.node }

// A wrapper has the capabilities of its node, unless the node is nil.
func TestFind(t *testing.T) {
	node := new(cluster.Node)
	for limiter, expected := range map[any]Charger{node: node, wrapper{node}: node, wrapper{}: nil, "remote": nil} {
		if got, ok := Find[Charger](limiter); got != expected || ok != (expected != nil) {
			t.Errorf("Find(%T) = %p, %t, expected %p", limiter, got, ok, expected)
		}
	}
}
