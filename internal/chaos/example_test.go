package chaos_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/chaos"
	"github.com/noriahq/noria/transport/peer"
)

// replicas is a service with several instances that embed the limiter, here all in one process. It implements
// chaos.Fleet.
type replicas struct {
	mu      sync.Mutex
	running map[string]*replica
}

// A replica is one instance of the service.
type replica struct {
	node  *cluster.Node
	stop  context.CancelFunc
	ended chan struct{}
}

// Start implements chaos.Fleet.
func (s *replicas) Start(ctx context.Context, name string) error {
	tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		return err
	}
	var seeds []string
	s.mu.Lock()
	for _, r := range s.running {
		gossip, _ := r.node.Addrs()
		seeds = append(seeds, gossip)
	}
	s.mu.Unlock()
	node, err := cluster.New(cluster.Config{
		Name: name, Transport: tr, Gossip: "127.0.0.1:0", Seeds: seeds, PeerWait: 5 * time.Second, Label: "chaos-example",
	})
	if err != nil {
		return err
	}
	own, stop := context.WithCancel(context.WithoutCancel(ctx))
	r := &replica{node: node, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(r.ended)
		if err := node.Run(own); err != nil {
			log.Print(err)
		}
	}()
	s.mu.Lock()
	s.running[name] = r
	s.mu.Unlock()
	select {
	case <-node.Ready():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// take removes a replica, which is about to end, and returns it.
func (s *replicas) take(name string) *replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.running[name]
	delete(s.running, name)
	return r
}

// Leave implements chaos.Fleet.
func (s *replicas) Leave(ctx context.Context, name string) error {
	r := s.take(name)
	err := r.node.Leave(ctx)
	r.stop()
	<-r.ended
	return err
}

// Kill implements chaos.Fleet. An instance in its own process would be killed by a signal; here the node's Run is
// stopped.
func (s *replicas) Kill(_ context.Context, name string) error {
	r := s.take(name)
	r.stop()
	<-r.ended
	return nil
}

// Pause implements chaos.Fleet. A node cannot be frozen alone if it shares its process with others.
func (s *replicas) Pause(context.Context, string) error { return fmt.Errorf("not here") }

// Resume implements chaos.Fleet.
func (s *replicas) Resume(context.Context, string) error { return nil }

// Check implements chaos.Fleet. It may use the service's own API, or call the node directly as here.
func (s *replicas) Check(ctx context.Context, name string, c chaos.Check) (chaos.Answer, error) {
	s.mu.Lock()
	r := s.running[name]
	s.mu.Unlock()
	if r == nil {
		return chaos.Answer{}, fmt.Errorf("%s is gone", name)
	}
	limit, err := bucket.ParseLimit(c.Limit)
	if err != nil {
		return chaos.Answer{}, err
	}
	d, err := r.node.Check(ctx, bucket.Request{Key: c.Key, Limit: limit, Cost: c.Cost})
	return chaos.Answer{Allowed: d.Allowed, Degraded: d.Degraded, Source: d.Source.String(), Node: d.Node, Delay: d.Delay}, err
}

// Settled implements chaos.Settler. It checks that all instances know each other.
func (s *replicas) Settled(context.Context, []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, r := range s.running {
		if got := len(r.node.Status().Members); got != len(s.running) {
			return fmt.Errorf("%s knows %d of %d", name, got, len(s.running))
		}
	}
	return nil
}

// Close implements chaos.Fleet.
func (s *replicas) Close() error {
	for _, name := range []string{"a", "b", "c"} {
		if r := s.take(name); r != nil {
			r.stop()
			<-r.ended
		}
	}
	return nil
}

// This example loads a service that embeds the limiter for two seconds, and verifies its limits.
func Example() {
	plan := chaos.New()
	plan.Nodes, plan.Keys, plan.Rate, plan.Duration = 2, 50, 100, 2*time.Second
	plan.PeerWait, plan.Timeout = 5*time.Second, 10*time.Second
	plan.Limits = []chaos.Limit{{Limit: "quota 5"}, {Limit: "2/s burst 10"}}
	// plan.Steps = []chaos.Step{{At: time.Second, Do: chaos.Restart, Node: chaos.Any, How: chaos.Leave}}

	history, err := chaos.Run(context.Background(), chaos.Config{Plan: plan, Fleet: &replicas{running: map[string]*replica{}}})
	if err != nil {
		log.Fatal(err)
	}
	verdict := chaos.Judge(history)
	for _, p := range verdict.Promises[:1] {
		fmt.Println(p.Name, "kept:", p.Kept)
	}
	// Output: steady: B + r*t kept: true
}
