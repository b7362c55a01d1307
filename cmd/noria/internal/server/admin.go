package server

import "github.com/noriahq/noria/cluster"

// A limiter is a node that counts as ready only while it has its limits and has not begun to stop.
type limiter struct {
	*cluster.Node
	stopping   <-chan struct{}
	nextEnd    func() *cluster.CertificateStatus // of the node's certificates
	admin      func() string                     // address of the admin port
	configured <-chan struct{}                   // closed once the node has the limits that it needs to be ready; nil if it needs none

	rollsOutSecret bool // --secret-mode is accept or use
}

// Status implements api.Limiter.
func (l *limiter) Status() cluster.Status {
	s := l.Node.Status()
	s.Certificate, s.Admin = l.nextEnd(), l.admin()
	if l.rollsOutSecret {
		s.Warnings = append(s.Warnings, "processes without the secret can still join this cluster: continue the rollout until --secret-mode is require")
	}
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
