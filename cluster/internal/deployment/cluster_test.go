package deployment

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// With RoleAuto, some pods become holders. The rest are gateways, which only forward requests.
// Status.Wanted counts partitions assigned but not yet held, and Alone lets the first pod start
// without seeds.

const (
	latency = 250 * time.Microsecond // one way

	// drainTimeout is the default of `noria serve`.
	drainTimeout = 25 * time.Second
)

type pod struct {
	*cluster.Node
	meter
	name     string
	gossip   string
	stop     context.CancelFunc
	ended    chan struct{}
	requests sync.WaitGroup // in flight

	handedOver uint64 // partitions, as of the last tally; guarded by testCluster.mu
}

// A testCluster starts and stops pods as Kubernetes does.
type testCluster struct {
	t          *testing.T
	size       int
	partitions int
	net        *clustertest.Net
	wires      *clustertest.Wires
	model      *gossipModel // nil if gossip is real

	mu      sync.Mutex
	started int    // guarded by mu, like all fields below
	running []*pod // in the order of their starts
	serving []*pod // ready and not terminating
	tally   tally
}

// A tally has the counts of all pods for a time.
type tally struct {
	roleCounts
	handedOver uint64 // partitions
}

func newTestCluster(t *testing.T, size, partitions int) *testCluster {
	f := &testCluster{t: t, size: size, partitions: partitions, net: clustertest.NewNet(1)}
	if *modelGossip {
		f.model = &gossipModel{}
	}
	f.net.SetLatency(latency)
	f.wires = clustertest.NewWires(f.net)
	t.Cleanup(func() {
		for _, p := range f.pods() {
			p.stop()
		}
		time.Sleep(time.Minute) // until the last probes and dials of memberlist have ended
	})
	return f
}

func (f *testCluster) pods() []*pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.running)
}

// findSeeds acts as a service's DNS name.
func (f *testCluster) findSeeds(context.Context) (addrs []string, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.serving {
		addrs = append(addrs, p.gossip)
	}
	return addrs, nil
}

func (f *testCluster) launch() *pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	host := f.net.Host()
	p := &pod{gossip: net.JoinHostPort(host, "7946"), ended: make(chan struct{}), since: time.Now()}
	p.name = fmt.Sprintf("api-%08x", uint32(f.started)*0x9e3779b1) // as with pods, the order of names is not the order of starts
	sockets, err := f.net.Transport(p.gossip)
	if err != nil {
		f.t.Fatal(err)
	}
	c := cluster.Config{
		Name: p.name, Gossip: p.gossip, FindSeeds: f.findSeeds, Role: cluster.RoleAuto,
		Transport: meteredTransport{f.wires.Transport(host), &p.meter}, GossipTransport: meteredGossip{sockets, &p.meter},
	}
	if f.model != nil {
		c.GossipTransport = modelTransport{sockets, f.model}
	}
	c.Ring.Partitions = f.partitions
	if f.started == 0 {
		c.Alone = true
	}
	if p.Node, err = cluster.New(c); err != nil {
		f.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	go func() {
		defer close(p.ended)
		if err := p.Run(ctx); err != nil {
			f.t.Errorf("%s.Run: %v", p.name, err)
		}
	}()
	f.started, f.running = f.started+1, append(f.running, p)
	return p
}

// add starts n pods, and waits until all serve.
func (f *testCluster) add(n int) {
	var starting sync.WaitGroup
	for range n {
		p := f.launch()
		starting.Go(func() {
			select {
			case <-p.Ready():
			case <-time.After(time.Minute):
				f.t.Errorf("%s is not ready after a minute: %v", p.name, p.Status().Problems)
				return
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.serving = append(f.serving, p)
		})
		time.Sleep(4 * *quarterTime / time.Duration(f.size))
	}
	starting.Wait()
}

func (f *testCluster) remove(pods []*pod) {
	var leaving sync.WaitGroup
	for _, p := range pods {
		leaving.Go(func() { f.terminate(p) })
		time.Sleep(4 * *quarterTime / time.Duration(f.size))
	}
	leaving.Wait()
}

// terminate simulates SIGTERM.
func (f *testCluster) terminate(p *pod) {
	f.mu.Lock()
	f.serving = slices.DeleteFunc(f.serving, func(o *pod) bool { return o == p })
	f.mu.Unlock()
	p.requests.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := p.Leave(ctx); err != nil {
		f.t.Errorf("%s.Leave: %v", p.name, err)
	}
	f.mu.Lock()
	f.collect(p)
	f.running = slices.DeleteFunc(f.running, func(o *pod) bool { return o == p })
	f.mu.Unlock()
	p.stop()
	<-p.ended
}

// deploy replaces a quarter of the pods at a time, starting the new ones first.
func (f *testCluster) deploy() {
	old := f.pods()
	rand.Shuffle(len(old), func(i, j int) { old[i], old[j] = old[j], old[i] })
	for quarter := range slices.Chunk(old, (f.size+3)/4) {
		f.add(len(quarter))
		f.remove(quarter)
	}
}

// pick returns a random serving pod. The caller calls Done on its requests.
func (f *testCluster) pick() *pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.serving[rand.IntN(len(f.serving))]
	p.requests.Add(1)
	return p
}

// collect moves the counts of p to the tally. The caller holds mu.
func (f *testCluster) collect(p *pod) {
	c, handedOver := p.take(), p.Stats().Partitions.Moved[core.HandedOver]
	f.tally.gateway.add(c.gateway)
	f.tally.holder.add(c.holder)
	f.tally.handedOver += handedOver - p.handedOver
	p.handedOver = handedOver
}

// count returns the tally since its last call.
func (f *testCluster) count() tally {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.running {
		f.collect(p)
	}
	t := f.tally
	f.tally = tally{}
	return t
}

// settle waits until membership, partitions and roles have converged.
func (f *testCluster) settle() (holders int) {
	f.t.Helper()
	for range 60 {
		before := f.net.Stats().Packets
		time.Sleep(time.Second)
		if f.net.Stats().Packets-before > 7*f.size { // idle probing is 5.7 packets per node
			continue
		}
		if holders, ok := f.isSettled(); ok && holders >= cost.Auto(f.size).Holders {
			return holders
		}
	}
	f.t.Fatal("the nodes do not agree after a minute, or too few of them hold")
	return 0
}

func (f *testCluster) isSettled() (holders int, ok bool) {
	pods, held := f.pods(), 0
	epoch := pods[0].Status().Epoch
	for _, p := range pods {
		s := p.Status()
		if !s.Ready || s.Wanted > 0 || len(s.Members) != len(pods) || s.Epoch != epoch {
			return 0, false
		}
		held += s.Partitions
		if s.Role == cluster.RoleHolder {
			holders++
		}
	}
	return holders, held == f.partitions
}

// missing returns the members that some holder counts as missing. Gateways learn these from the holders.
func (f *testCluster) missing() (ids []ring.Member) {
	for _, p := range f.pods() {
		if p.Status().Role != cluster.RoleHolder {
			continue
		}
		for _, m := range p.Presences() {
			if m.State == cluster.PresenceMissing && !slices.Contains(ids, m.ID) {
				ids = append(ids, m.ID)
			}
		}
	}
	return ids
}
