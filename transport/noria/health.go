package noria

// Health describes whether a Fleet shares its limits with the other instances. Checks are answered in every state, so use it for
// alerts and status pages, not for liveness or readiness probes.
type Health struct {
	// Alone reports that limits apply per process. That is no problem if the service has one instance.
	Alone bool `json:"alone"`

	// Members is the number of nodes in the cluster, including this one. It is 0 before the node has joined and after it has left.
	Members int `json:"members"`

	// Problems has one line for each problem. It is empty if the Fleet is healthy.
	Problems []string `json:"problems,omitempty"`
}

// Health returns the Fleet's current health. It does not use the network, but is too slow to call for each request.
func (f *Fleet) Health() Health {
	if err := f.Err(); err != nil {
		return Health{Alone: true, Problems: []string{err.Error()}}
	}
	s := f.Node().Status()
	h := Health{Alone: len(s.Members) <= 1, Members: len(s.Members), Problems: s.Problems}
	if trouble := s.Trouble(); trouble != "" {
		h.Problems = append(h.Problems, trouble)
	}
	return h
}
