package server

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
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

// serveRing answers how the ring shares out its partitions, and where the keys in the parameters "key" live.
func (s *Server) serveRing(w http.ResponseWriter, r *http.Request) {
	a, err := s.limiter.ring(r.URL.Query()["key"])
	if err != nil {
		api.WriteProblem(w, r, err)
		return
	}
	writeAnswer(w, http.StatusOK, a)
}

// ring returns the distribution of partitions as l knows it, and the places of keys.
func (l *limiter) ring(keys []string) (adminapi.RingAnswer, error) {
	if len(keys) > adminapi.MaxRingKeys {
		return adminapi.RingAnswer{}, fmt.Errorf("%w: %d keys, expected at most %d", bucket.ErrKey, len(keys), adminapi.MaxRingKeys)
	}
	s := l.Node.Status()
	a := adminapi.RingAnswer{Node: s.Node, Epoch: s.Epoch, Ring: s.Ring}
	for _, m := range s.Members {
		a.Members = append(a.Members, adminapi.Share{ID: m.ID, Partitions: m.Partitions})
	}
	for _, k := range keys {
		if k == "" || len(k) > bucket.MaxKey {
			return adminapi.RingAnswer{}, fmt.Errorf("%w: key has %d bytes, expected 1 to %d", bucket.ErrKey, len(k), bucket.MaxKey)
		}
		at, err := l.Where(k)
		if err != nil {
			return adminapi.RingAnswer{}, err
		}
		place := adminapi.Place{Key: k, Partition: at.Partition, Target: at.Target, Holder: at.Holder, Heir: at.Heir, Term: at.Term}
		if shown := keyparts.Show(k); shown != k {
			place.Shown = shown
		}
		a.Keys = append(a.Keys, place)
	}
	return a, nil
}
