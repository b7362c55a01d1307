// Package callers serves a support desk. It shows the usage of a caller by name, and changes a caller's limits and API keys while
// the fleet runs. The admin port, and through it the commands and the console, are its clients.
//
// This package is for building servers. Applications use transport/noria.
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
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/rls/descriptors"
)

// Errors of a Service. A returned error wraps one of them, or one of package cluster or ledger, and has the reason. Nothing was
// changed then.
var (
	ErrRequest  = errors.New("bad request")
	ErrNotFound = errors.New("not found")
	ErrConflict = errors.New("conflict")
)

// A Node is the member of a fleet through which a Service works. *cluster.Node implements it.
type Node interface {
	Ledger() *ledger.Map
	Amend(ctx context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error)
	Look(ctx context.Context, ask func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error)
	Reset(ctx context.Context, key string) error
}

// Config configures a Service. Node and Rules are required.
type Config struct {
	Node Node

	// Rules have the policy in force.
	Rules *admit.Rules

	// Descriptors returns the rules in force of Envoy's rate limit service, or nil. Default: there are none.
	Descriptors func() *descriptors.Rules
}

// A Service shows and changes the limits of callers. It is safe for concurrent use.
type Service struct {
	config  Config
	nearest nearest

	reportTurn chan struct{} // has an element while Report runs
}

// New returns a Service.
func New(c Config) (*Service, error) {
	if c.Node == nil || c.Rules == nil {
		return nil, errors.New("callers: Node or Rules is nil, expected both")
	}
	if c.Descriptors == nil {
		c.Descriptors = func() *descriptors.Rules { return nil }
	}
	return &Service{config: c, nearest: nearest{turn: make(chan struct{}, 1)}, reportTurn: make(chan struct{}, 1)}, nil
}

// checkLoaded returns an error that wraps cluster.ErrNotReady while the node lacks the fleet's ledger.
func (s *Service) checkLoaded() error {
	if s.config.Node.Ledger().IsLoading() {
		return fmt.Errorf("%w: its overrides and API keys have not synced yet; try another node", cluster.ErrNotReady)
	}
	return nil
}

// An Outcome states how far a change has spread.
type Outcome struct {
	ledger.Receipt

	// Warnings are sentences for people, such as that no member saves the change.
	Warnings []string `json:"warnings,omitempty"`
}

// amend makes the changes that plan returns, in the name of the admin who.
func (s *Service) amend(ctx context.Context, who string, plan func(time.Time, ledger.View) (ledger.Amendment, error)) (Outcome, error) {
	isChange := false
	receipt, err := s.config.Node.Amend(ctx, func(now time.Time, v ledger.View) (ledger.Amendment, error) {
		a, err := plan(now, v)
		for i := range a.Records {
			a.Records[i].Who = cmp.Or(who, "anonymous")
		}
		isChange = len(a.Entries) > 0
		return a, err
	})
	if err != nil {
		return Outcome{}, err
	}
	o := Outcome{Receipt: receipt}
	if isChange && !receipt.Saved {
		o.Warnings = append(o.Warnings, "no node has persisted this change, so it is lost if the whole cluster stops; run nodes with --state")
	}
	if len(receipt.Missing) > 0 {
		o.Warnings = append(o.Warnings, "these members have not confirmed the change and will receive it once they are reachable: "+strings.Join(receipt.Missing, ", "))
	}
	return o, nil
}
