package core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// separateClusters are two clusters that were bootstrapped separately, so they use the same terms
// for unrelated buckets.
type separateClusters struct {
	*testCluster
	random *rand.Rand
	spent  [simPartitions]int64
}

const separateQuota = 1_000_000

// newSeparateClusters grows each cluster to a random size, one node at a time.
func newSeparateClusters(t *testing.T, seed uint64) *separateClusters {
	s := &separateClusters{testCluster: newTestCluster(t), random: rand.New(rand.NewPCG(seed, 0))}
	names := []ring.Member{"a", "b", "c", "d", "e", "f"}
	s.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for side := range slices.Chunk(names, 3) {
		for i, id := range side[:1+s.random.IntN(len(side))] {
			s.start(id, i == 0)
			s.setMembers(side[:i+1]...)
			s.advance(time.Second)
		}
	}
	for range s.random.IntN(40) { // so that either cluster may have the higher sequence numbers
		s.spend()
	}
	s.shuffle, s.delay = s.random, time.Duration(s.random.IntN(3))*simTick
	return s
}

// spend charges some of the partitions at each node that serves them, and lets a Tick pass.
func (s *separateClusters) spend() {
	for _, id := range sortedKeys(s.cores) {
		for p := range simPartitions {
			if c := s.cores[id]; c.parts[p].state == holding && c.Decides(s.now) && s.random.IntN(4) == 0 {
				cost := int64(1) << s.random.IntN(10)
				s.charge(c, p, cost)
				s.spent[p] += cost
			}
		}
	}
	s.advance(simTick)
}

// charge returns the total spend that c knows of.
func (s *separateClusters) charge(c *Core, p int, cost int64) int64 {
	return separateQuota - s.takeAt(c, p, bucket.Request{Key: "k", Limit: bucket.Limit{Burst: separateQuota}, Cost: cost}).Remaining
}

// discover lets each node see the others in a random order, under load.
func (s *separateClusters) discover() {
	for isComplete := false; !isComplete; s.spend() {
		isComplete = true
		for _, id := range sortedKeys(s.cores) {
			view := slices.Clone(s.views[id])
			if len(view) == len(s.cores) {
				continue
			}
			isComplete = false
			if s.random.IntN(3) > 0 {
				continue
			}
			for _, other := range sortedKeys(s.cores) {
				if !slices.ContainsFunc(view, func(m Member) bool { return m.ID == other }) && s.random.IntN(4) > 0 {
					view = append(view, Member{ID: other, Boot: 1})
				}
			}
			s.views[id] = view
			s.updateView(id)
		}
	}
}

// crash kills a random node.
func (s *separateClusters) crash() {
	ids := sortedKeys(s.cores)
	victim := ids[s.random.IntN(len(ids))]
	s.inTransit = slices.DeleteFunc(s.inTransit, func(d delayed) bool { return d.from == victim })
	s.kill(victim)
}

// testSeparateClusters merges two clusters on a lossy network. Each token that either has spent
// must then count exactly once. With an odd seed a node crashes meanwhile, so at most once.
func testSeparateClusters(t *testing.T, seed uint64) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		s, crashes := newSeparateClusters(t, seed), seed%2 == 1
		lossPercent := s.random.IntN(50)
		s.drop = func(_, _ ring.Member, _ *Message) bool { return s.random.IntN(100) < lossPercent }
		s.discover()
		crashAt := s.random.IntN(8)
		for step := range 25 {
			if crashes && step == crashAt {
				s.crash()
			}
			s.spend()
		}
		s.drop = nil
		s.advance(10 * time.Second)
		for p, want := range s.spent {
			if got := s.charge(s.holderOf(p), p, 0); got > want || got < want && !crashes {
				t.Errorf("partition %d has spent %d tokens, want %d (%+d)", p, got, want, got-want)
			}
		}
	})
}

func TestSeparateClustersSumQuotas(t *testing.T) {
	for _, seed := range []uint64{21, 56, 90, 675, 899, 907, 2771, 8496, 12071, 14960, 26618} {
		testSeparateClusters(t, seed)
	}
}

func TestManySeparateClustersSumQuotas(t *testing.T) {
	testtier.Long(t)
	for seed := range uint64(3000) {
		testSeparateClusters(t, seed)
	}
}
