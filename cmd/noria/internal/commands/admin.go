package commands

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/api"
)

// A limiter is a node that counts as ready only while it has its limits and has not begun to stop.
type limiter struct {
	*cluster.Node
	stopping   <-chan struct{}
	nextEnd    func() *cluster.CertificateStatus // of the node's certificates
	admin      func() string                     // address of the admin port
	configured <-chan struct{}                   // closed once the node has the limits that it needs to be ready; nil if it needs none
}

// Status implements api.Limiter.
func (l *limiter) Status() cluster.Status {
	s := l.Node.Status()
	s.Certificate, s.Admin = l.nextEnd(), l.admin()
	select {
	case <-l.stopping:
		s.Ready = false
	default:
	}
	if l.configured != nil {
		select {
		case <-l.configured:
		default:
			s.Ready = false
		}
	}
	return s
}

// A place is the location of a key, as one node knows it.
type place struct {
	Key       string         `json:"key"`
	Partition ring.Partition `json:"partition"`
	Target    ring.Member    `json:"target"`
	Holder    ring.Member    `json:"holder"`
	Heir      ring.Member    `json:"heir"`
	Term      cluster.Term   `json:"term"`
}

// A ringAnswer is the answer to GET /ring: where the requested keys are, and how the ring distributes its partitions.
type ringAnswer struct {
	Node    ring.Member `json:"node"`
	Epoch   string      `json:"epoch"`
	Ring    string      `json:"ring"`
	Keys    []place     `json:"keys,omitempty"`
	Members []share     `json:"members"`
}

// A share is the number of partitions that the ring assigns to a member.
type share struct {
	ID         ring.Member `json:"id"`
	Partitions int         `json:"partitions"`
}

// maxRingKeys is the maximum number of keys in one GET /ring.
const maxRingKeys = 100

// serveRing answers how the ring shares out its partitions, and where the keys in the parameters "key" live.
func (s *server) serveRing(w http.ResponseWriter, r *http.Request) {
	a, err := s.limiter.ring(r.URL.Query()["key"])
	if err != nil {
		api.WriteProblem(w, r, err)
		return
	}
	writeAnswer(w, http.StatusOK, a)
}

// ring returns the distribution of partitions as l knows it, and the places of keys.
func (l *limiter) ring(keys []string) (ringAnswer, error) {
	if len(keys) > maxRingKeys {
		return ringAnswer{}, fmt.Errorf("%w: %d keys, want at most %d", bucket.ErrKey, len(keys), maxRingKeys)
	}
	s := l.Node.Status()
	a := ringAnswer{Node: s.Node, Epoch: s.Epoch, Ring: s.Ring}
	for _, m := range s.Members {
		a.Members = append(a.Members, share{m.ID, m.Partitions})
	}
	for _, k := range keys {
		if k == "" || len(k) > bucket.MaxKey {
			return ringAnswer{}, fmt.Errorf("%w: key has %d bytes, want 1 to %d", bucket.ErrKey, len(k), bucket.MaxKey)
		}
		at, err := l.Where(k)
		if err != nil {
			return ringAnswer{}, err
		}
		a.Keys = append(a.Keys, place{k, at.Partition, at.Target, at.Holder, at.Heir, at.Term})
	}
	return a, nil
}
