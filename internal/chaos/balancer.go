package chaos

import (
	"math/rand/v2"
	"slices"
	"sync"
)

// A balancer picks target nodes and bounds the requests in flight. It is safe for concurrent use.
type balancer struct {
	mu       sync.Mutex
	names    []string          // includes stopped nodes; guarded by mu
	enabled  []bool            // by node; guarded by mu
	inFlight [][MaxClients]int // by node and client; guarded by mu
	taken    map[permit]int    // requests in flight; guarded by mu
}

// A permit covers one in-flight request of a client for a key at a node.
type permit struct {
	node   uint16 // index
	client uint8
	key    int32
}

func newBalancer() *balancer { return &balancer{taken: map[permit]int{}} }

func (s *balancer) enable(node string) { s.set(node, true) }

func (s *balancer) disable(node string) { s.set(node, false) }

func (s *balancer) set(node string, enabled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.enabled[s.find(node)] = enabled
}

// find returns node's index, adding it if new. s.mu must be held.
func (s *balancer) find(node string) int {
	i := slices.Index(s.names, node)
	if i < 0 {
		i = len(s.names)
		s.names, s.enabled, s.inFlight = append(s.names, node), append(s.enabled, false), append(s.inFlight, [MaxClients]int{})
	}
	return i
}

func (s *balancer) index(node string) uint16 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint16(s.find(node))
}

func (s *balancer) nodes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.names)
}

// acquire uses the random choice to pick a node with spare capacity for the client and key, if any.
func (s *balancer) acquire(client uint8, key int32, choice uint32) (taken permit, node string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var free [MaxNodes * 2]uint16
	n := uint32(0)
	for i, enabled := range s.enabled {
		if enabled && s.inFlight[i][client] < maxInFlightPerNode &&
			s.taken[permit{uint16(i), client, key}] < maxInFlightPerKey && int(n) < len(free) {
			free[n] = uint16(i)
			n++
		}
	}
	if n == 0 {
		return permit{}, "", false
	}
	taken = permit{free[choice%n], client, key}
	s.inFlight[taken.node][client]++
	s.taken[taken]++
	return taken, s.names[taken.node], true
}

// anyNode returns a random enabled node, or "".
func (s *balancer) anyNode(r *rand.Rand) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := r.IntN(max(1, len(s.names)))
	for i := range s.names {
		if at := (first + i) % len(s.names); s.enabled[at] {
			return s.names[at]
		}
	}
	return ""
}

func (s *balancer) isBusy(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, requests := range s.inFlight[s.find(node)] {
		if requests > 0 {
			return true
		}
	}
	return false
}

func (s *balancer) release(taken permit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight[taken.node][taken.client]--
	s.taken[taken]--
	if s.taken[taken] == 0 {
		delete(s.taken, taken)
	}
}
