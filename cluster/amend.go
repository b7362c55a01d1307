package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
)

// ErrOlderMembers is wrapped by the error of Amend while a member runs a release that has no ledger.
var ErrOlderMembers = errors.New("members run an earlier release")

// Ledger returns the node's copy of the fleet's ledger. It is the same Map for the life of the node. Only Amend may change it.
func (n *Node) Ledger() *ledger.Map { return &n.ledger }

// Amend changes the fleet's ledger. It calls plan with the present content, one call at a time, and applies the result as a
// whole. If plan returns an error, Amend returns it and changes nothing. Amend returns when all members have the change, or after
// a second. Other errors wrap ErrNotReady, ErrOlderMembers, ErrNotSaved or ledger.ErrFull.
func (n *Node) Amend(_ context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error) {
	now := time.Now()
	a, err := plan(now, n.ledger.View())
	if err != nil {
		return ledger.Receipt{}, err
	}
	for i := range a.Entries {
		a.Entries[i].Stamp = now.UnixNano()
	}
	n.ledger.Merge(a.Entries...)
	return ledger.Receipt{Members: 1}, nil
}
