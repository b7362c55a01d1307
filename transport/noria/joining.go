package noria

import (
	"net"
	"sync"
)

// joining has the nodes that keep joining after Start has timed out. It is global because their ports
// are: a program that calls Start again expects them to be free.
var joining = joiningNodes{configs: map[*nodeRun]Config{}} //nolint:gochecknoglobals // see above

// joiningNodes is a set of nodes that have never been ready. It is safe for concurrent use.
type joiningNodes struct {
	mu      sync.Mutex
	configs map[*nodeRun]Config // guarded by mu
}

func (j *joiningNodes) add(r *nodeRun, c Config) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.configs[r] = c
}

// remove reports whether r was still in the set.
func (j *joiningNodes) remove(r *nodeRun) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, ok := j.configs[r]
	delete(j.configs, r)
	return ok
}

// closeConflicting closes the nodes that have a port that c needs, and waits until those are free.
func (j *joiningNodes) closeConflicting(c Config) {
	var conflicting []*nodeRun
	j.mu.Lock()
	for r, other := range j.configs {
		if sharesPort(c, other) {
			conflicting = append(conflicting, r)
			delete(j.configs, r)
		}
	}
	j.mu.Unlock()
	for _, r := range conflicting {
		r.leave(startLeaveTimeout)
		_ = r.end() // Close of its Fleet returns the same error
	}
}

// sharesPort reports whether nodes with these configurations cannot run at the same time.
func sharesPort(a, b Config) bool {
	isSame := func(x, y string) bool {
		_, port, err := net.SplitHostPort(x)
		return x == y && err == nil && port != "0"
	}
	if a.Node.GossipTransport != nil || b.Node.GossipTransport != nil { // the addresses may be on different networks
		return false
	}
	if a.Node.SharedPort != 0 && a.Node.SharedPort == b.Node.SharedPort { // a fallback node takes it once it is free
		return true
	}
	return isSame(a.Node.Gossip, b.Node.Gossip) || isSame(a.Peers.Listen, b.Peers.Listen)
}
