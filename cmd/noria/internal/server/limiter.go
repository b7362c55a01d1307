package server

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/spendguard"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/transport/metrics"
)

// A limiter wraps a node to report ready only while it is configured and not stopping.
type limiter struct {
	*cluster.Node
	stopping   <-chan struct{}
	nextExpiry func() *cluster.CertificateStatus
	admin      func() string   // address of the admin port
	configured <-chan struct{} // closed once the required rules arrive; nil if none are

	rollsOutSecret bool // --secret-mode is accept or use
}

// Status implements metrics.Limiter.
func (l *limiter) Status() cluster.Status {
	s := l.Node.Status()
	s.Certificate, s.Admin = l.nextExpiry(), l.admin()
	if l.rollsOutSecret {
		s.Warnings = append(s.Warnings,
			"processes without the secret can still join this cluster: continue the rollout until --secret-mode is require")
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

// clientLimiter returns the limiter for clients that choose their own keys. It guards budgets,
// unless the node authenticates nobody.
func (s *Server) clientLimiter() metrics.Limiter {
	if k := &s.Guards.Admin; !k.GuardsCallers && !k.NeedsAdmin {
		return s.limiter
	}
	tokens := bearer.Guard{Tokens: s.Guards.API.Tokens, Admin: s.Guards.API.Admins}
	return &spendguard.Guard{Node: s.limiter, Budgets: &s.budgets, Sender: tokens.Sender, AllowsResets: s.Settings.Guards.BudgetResets}
}

// A consoleNode sends the console's test checks through the clients' limiter: without admin tokens,
// any local program can make them.
type consoleNode struct {
	console.Node
	clients metrics.Limiter
}

// Check implements console.Node.
func (n consoleNode) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return n.clients.Check(ctx, r)
}
