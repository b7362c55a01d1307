package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
)

// partitions is the default number of partitions of a Store.
const partitions = 16384

// openStore returns a bare Store, without a node. Each check includes the necessary work of a caller: it finds the key's
// partition and reads the clock.
func openStore(_ context.Context, l limit) (limiter, error) {
	base := time.Now()
	return openClocked(l, base, func() bucket.Instant { return bucket.Instant(time.Since(base)) })
}

// openToldStore is openStore for callers that already know the time, like a node that reads the clock once for a batch.
func openToldStore(_ context.Context, l limit) (limiter, error) {
	return openClocked(l, time.Now(), func() bucket.Instant { return 1 })
}

func openClocked(l limit, base time.Time, now func() bucket.Instant) (limiter, error) {
	store, err := bucket.NewStore(bucket.StoreConfig{Partitions: partitions, Epoch: base})
	if err != nil {
		return limiter{}, err
	}
	of := l.bucket()
	return shared(func(key string) bool {
		r := bucket.Request{Key: key, Limit: of, Cost: 1}
		d, err := store.Take(now(), int(ring.Hash(key)%partitions), &r)
		return err == nil && d.Allowed
	}), nil
}

// openNode returns a node that forms a cluster by itself, with its ports open, as a service would embed it.
func openNode(ctx context.Context, l limit) (limiter, error) {
	n, err := startNode(ctx, "alone", "")
	if err != nil {
		return limiter{}, err
	}
	of := l.bucket()
	opened := shared(func(key string) bool {
		d, err := n.Check(ctx, bucket.Request{Key: key, Limit: of, Cost: 1})
		return err == nil && d.Allowed
	})
	opened.close = n.stop
	return opened, nil
}

// A node is a node that runs in this process.
type node struct {
	*cluster.Node
	stop func() // ends the node and waits for its end
}

// startNode runs a node on free loopback ports, and returns it when it is ready. The node joins the gossip address
// seed, unless that is empty. It ends with ctx at the latest.
func startNode(ctx context.Context, name, seed string) (node, error) {
	return startNodeAs(ctx, cluster.RoleHolder, name, seed)
}

// startNodeAs is startNode for a node with the given role.
func startNodeAs(ctx context.Context, role cluster.Role, name, seed string) (node, error) {
	transport, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		return node{}, err
	}
	c := cluster.Config{Name: name, Role: role, Transport: transport, Label: label, Gossip: "127.0.0.1:0"}
	if seed != "" {
		c.Seeds = []string{seed}
	}
	n, err := cluster.New(c)
	if err != nil {
		return node{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	var running sync.WaitGroup
	running.Go(func() { ended <- n.Run(ctx) })
	select {
	case <-n.Ready():
		return node{Node: n, stop: func() {
			cancel()
			running.Wait()
		}}, nil
	case err = <-ended:
		if err == nil {
			err = errors.New("it ended")
		}
	case <-time.After(patience):
		err = fmt.Errorf("not ready after %v", patience)
	}
	cancel()
	return node{}, fmt.Errorf("node %s: %w", name, err)
}

// label prevents the nodes of a run from joining other nodes on this machine.
const label = "noria-compare"

// patience is the longest time that anything may take to start.
const patience = 30 * time.Second
