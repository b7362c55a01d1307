// Package callers reports per-caller usage and changes limits and API keys at runtime. It backs the
// admin API, CLI and console. Changes are stored in the ledger, the cluster's replicated settings.
package callers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/policy/descriptors"
)

// Service errors wrap one of these or a cluster or ledger error, and mean that nothing changed.
var (
	ErrRequest  = errors.New("bad request")
	ErrNotFound = errors.New("not found")
	ErrConflict = errors.New("conflict")
)

// A Node is a cluster member, such as *cluster.Node.
type Node interface {
	capability.Limiter
	Ledger() *ledger.Map
	Amend(ctx context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error)
}

// Config configures a Service. Node and Rules are required.
type Config struct {
	Node Node

	// Rules hold the active policy.
	Rules *admit.Rules

	// Descriptors, if set, returns the active Envoy rate limit rules, or nil.
	Descriptors func() *descriptors.Rules
}

// A Service shows and changes the limits of callers. It is safe for concurrent use.
type Service struct {
	config  Config
	nearest nearestCache

	reportSem chan struct{} // serializes reports
}

// New returns a Service.
func New(c Config) (*Service, error) {
	if c.Node == nil || c.Rules == nil {
		return nil, errors.New("callers: Node or Rules is nil, expected both")
	}
	if c.Descriptors == nil {
		c.Descriptors = func() *descriptors.Rules { return nil }
	}
	return &Service{
		config: c, nearest: nearestCache{sem: make(chan struct{}, 1)}, reportSem: make(chan struct{}, 1),
	}, nil
}

// checkLoaded returns cluster.ErrNotReady until the ledger has synced.
func (s *Service) checkLoaded() error {
	if s.config.Node.Ledger().IsLoading() {
		return fmt.Errorf("%w: its overrides and API keys have not synced yet; try another node", cluster.ErrNotReady)
	}
	return nil
}

// An Outcome reports how far a change has replicated.
type Outcome struct {
	ledger.Receipt

	// Warnings are human-readable, such as that some members have not confirmed the change.
	Warnings []string `json:"warnings,omitempty"`
}

// amend commits the changes that plan returns to the ledger as the admin who.
func (s *Service) amend(ctx context.Context, who string, plan func(time.Time, ledger.View) (ledger.Amendment, error)) (Outcome, error) {
	receipt, err := s.config.Node.Amend(ctx, func(now time.Time, v ledger.View) (ledger.Amendment, error) {
		a, err := plan(now, v)
		for i := range a.Records {
			a.Records[i].Who = cmp.Or(who, "anonymous")
		}
		return a, err
	})
	if err != nil {
		return Outcome{}, err
	}
	o := Outcome{Receipt: receipt}
	if len(receipt.Missing) > 0 {
		o.Warnings = append(o.Warnings,
			"these members have not confirmed the change and will receive it once they are reachable: "+strings.Join(receipt.Missing, ", "))
	}
	return o, nil
}
