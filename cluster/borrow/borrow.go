// Package borrow connects package lease to a node's telemetry, and has the types with which a node
// lends tokens to remote clients. Package lease documents everything else. It is separate because
// telemetry links the gossip library.
//
// This package is part of Noria's engine. Applications do not need it.
package borrow

import (
	"context"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// LeaseWays is lease.Ways, the associativity of the lease table.
const LeaseWays = lease.Ways

// ErrHeldHere is the error of Holders.Lend for a key that this node holds.
var ErrHeldHere = lease.ErrHeldHere

type (
	// Renewal is lease.Renewal, a request for leased tokens.
	Renewal lease.Renewal
	// Loan is lease.Loan, the response to a Renewal.
	Loan lease.Loan
	// Lease is lease.Lease.
	Lease lease.Lease
	// Hold is lease.Hold: tokens taken from a lease that can still be put back.
	Hold lease.Hold
	// Borrower is lease.Borrower.
	Borrower struct{ *lease.Borrower }
)

// Holders is lease.Holders.
type Holders interface {
	Now() bucket.Instant
	Holds(p ring.Partition) bool
	NextSerial() uint64
	Lend(ctx context.Context, r Renewal) (Loan, error)
}

type holdersAdapter struct{ Holders }

func (h holdersAdapter) Lend(ctx context.Context, r lease.Renewal) (lease.Loan, error) {
	loan, err := h.Holders.Lend(ctx, Renewal(r))
	return lease.Loan(loan), err
}

// New returns a Borrower without leases. If hot is not nil, it counts the checks that leases allow.
func New(holders Holders, hot *telemetry.HotKeys) *Borrower {
	if hot == nil {
		return &Borrower{lease.New(holdersAdapter{holders}, 0, nil)}
	}
	return &Borrower{lease.New(holdersAdapter{holders}, telemetry.SampleEvery, hot.AddLeased)}
}

// SetOf is lease.SetOf.
func SetOf(h uint64) uint64 { return lease.SetOf(h) }

// Find is lease.Borrower.Find.
func (b *Borrower) Find(h uint64, key string) *Lease { return (*Lease)(b.Borrower.Find(h, key)) }

// Spend is lease.Borrower.Spend.
func (b *Borrower) Spend(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision) bool {
	return b.Borrower.Spend(now, (*lease.Lease)(l), r, d)
}

// Hold is lease.Borrower.Hold.
func (b *Borrower) Hold(now bucket.Instant, l *Lease, r *bucket.Request, d *bucket.Decision) (h Hold, ok bool) {
	hold, ok := b.Borrower.Hold(now, (*lease.Lease)(l), r, d)
	return Hold(hold), ok
}

// Keep is lease.Hold.Keep.
func (h Hold) Keep() { lease.Hold(h).Keep() }

// PutBack is lease.Hold.PutBack.
func (h Hold) PutBack() bool { return lease.Hold(h).PutBack() }

// Holder is lease.Lease.Holder.
func (l *Lease) Holder() ring.Member { return (*lease.Lease)(l).Holder() }

// Spends is lease.Lease.Spends.
func (l *Lease) Spends() uint64 { return (*lease.Lease)(l).Spends() }

// Tokens is lease.Lease.Tokens.
func (l *Lease) Tokens() (left int64, until bucket.Instant) { return (*lease.Lease)(l).Tokens() }
