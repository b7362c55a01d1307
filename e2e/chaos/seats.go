package chaos

import (
	"math/rand/v2"
	"slices"
	"sync"
)

// seats tracks the nodes to which clients send requests, and the number of each client's requests in flight at each. It
// is safe for concurrent use.
type seats struct {
	mu    sync.Mutex
	names []string          // all nodes, including ended ones, by index; guarded by mu
	asked []bool            // by index: clients send requests to it; guarded by mu
	under [][MaxClients]int // requests in flight, by index and client; guarded by mu
	taken map[seat]int      // requests in flight; guarded by mu
}

// A seat stands for the requests of one client for one key at one node.
type seat struct {
	node   uint16 // index
	client uint8
	key    int32
}

// newSeats returns seats without nodes.
func newSeats() *seats { return &seats{taken: map[seat]int{}} }

// enable makes clients send requests to a node.
func (s *seats) enable(node string) { s.set(node, true) }

// disable makes clients stop sending requests to a node, as a load balancer does with a node that is about to stop.
func (s *seats) disable(node string) { s.set(node, false) }

func (s *seats) set(node string, asked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked[s.find(node)] = asked
}

// find returns the index of node. A new node gets the next index. s.mu must be held.
func (s *seats) find(node string) int {
	i := slices.Index(s.names, node)
	if i < 0 {
		i = len(s.names)
		s.names, s.asked, s.under = append(s.names, node), append(s.asked, false), append(s.under, [MaxClients]int{})
	}
	return i
}

// index returns the index of node.
func (s *seats) index(node string) uint16 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint16(s.find(node))
}

// nodes returns the names of all nodes, by index.
func (s *seats) nodes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.names)
}

// acquire takes a seat at a node that has room for one more request of the client for the key. The random number choice
// selects among these nodes. ok is false if there is none.
func (s *seats) acquire(client uint8, key int32, choice uint32) (taken seat, node string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var free [MaxNodes * 2]uint16
	n := uint32(0)
	for i, asked := range s.asked {
		if asked && s.under[i][client] < perNode && s.taken[seat{uint16(i), client, key}] < perKey && int(n) < len(free) {
			free[n] = uint16(i)
			n++
		}
	}
	if n == 0 {
		return seat{}, "", false
	}
	taken = seat{free[choice%n], client, key}
	s.under[taken.node][client]++
	s.taken[taken]++
	return taken, s.names[taken.node], true
}

// anyNode returns a random node to which clients send requests, or "" if there is none.
func (s *seats) anyNode(r *rand.Rand) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := r.IntN(max(1, len(s.names)))
	for i := range s.names {
		if at := (first + i) % len(s.names); s.asked[at] {
			return s.names[at]
		}
	}
	return ""
}

// isBusy reports whether requests are in flight at node.
func (s *seats) isBusy(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, requests := range s.under[s.find(node)] {
		if requests > 0 {
			return true
		}
	}
	return false
}

// release records the end of a request that acquire began.
func (s *seats) release(taken seat) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.under[taken.node][taken.client]--
	s.taken[taken]--
	if s.taken[taken] == 0 {
		delete(s.taken, taken)
	}
}
