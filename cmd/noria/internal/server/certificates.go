package server

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/transport/metrics"
)

// certificates returns the lifetime of each certificate in use, with its flag or route.
func (s *Server) certificates() []metrics.Certificate {
	var all []metrics.Certificate
	add := func(setting string, l certs.Lifetime) {
		all = append(all, metrics.Certificate{Setting: setting, Lifetime: l})
	}
	k := s.Guards
	if k.mesh != nil {
		own, cas := k.mesh.Lifetimes()
		add("peer-cert", own)
		add("peer-ca", cas)
	}
	for _, p := range []struct {
		setting string
		pair    *certs.Pair
	}{{"api-tls-cert", k.API.Pair}, {"admin-tls-cert", k.Admin.Pair}, {"tls-cert", k.public.Pair}} {
		if p.pair != nil {
			add(p.setting, p.pair.Lifetime())
		}
	}
	if k.API.Clients != nil {
		add("api-client-ca", k.API.Clients.Lifetime())
	}
	if s.gateway != nil {
		upstream := s.gateway.Certificates()
		for _, route := range slices.Sorted(maps.Keys(upstream)) {
			add("routes."+route, upstream[route])
		}
	}
	return all
}

// warnExpiring runs until ctx ends.
func (s *Server) warnExpiring(ctx context.Context) error {
	return certs.Remind(ctx, s.log.With("node", s.Settings.Name), time.Now, func() (all []certs.Lifetime) {
		for _, c := range s.certificates() {
			all = append(all, c.Lifetime)
		}
		return all
	})
}

// nextExpiry returns the most urgent certificate to renew, or nil.
func (s *Server) nextExpiry() *cluster.CertificateStatus {
	all, now := s.certificates(), time.Now()
	if len(all) == 0 {
		return nil
	}
	next := slices.MinFunc(all, func(a, b metrics.Certificate) int {
		return cmp.Or(cmp.Compare(b.Urgency(now), a.Urgency(now)), a.Ends.Compare(b.Ends))
	})
	return &cluster.CertificateStatus{Setting: next.Setting, Ends: next.Ends, Urgent: next.Urgency(now) >= certs.Soon}
}
