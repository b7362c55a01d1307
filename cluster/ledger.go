package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
)

// ErrOlderMembers is wrapped by the errors of a remote client whose node runs an earlier release,
// or has such members. A Node never returns it.
var ErrOlderMembers = protocol.ErrOlderMembers

// Ledger returns the node's copy of the cluster's ledger. It is the same Map for the life of the
// node. Only Amend may change it. It is loading until the node has the ledger, which is before the
// node is ready.
func (n *Node) Ledger() *ledger.Map {
	if n.ledger == nil { // the zero Node, with which callers validate a gateway's configuration
		return new(ledger.Map)
	}
	return n.ledger.Entries()
}

// Amend changes the cluster's ledger. It calls plan with the current content, one call at a time,
// and applies the result as a whole. If plan returns an error, Amend returns it and changes
// nothing. An empty Amendment changes and sends nothing, and its Receipt misses no member. Each
// record is logged at this node, and the first ten become events.
//
// Amend returns when all members have the change, on their disks if they have Config.State, or
// after a second. Other errors wrap ErrNotReady, ErrNotSaved or ledger.ErrFull, or are ctx's or
// those of ledger.View.Prepare. After an error nothing is changed, except that a write to a hung
// disk may appear after a restart. With ErrNotReady, plan was not called.
func (n *Node) Amend(ctx context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error) {
	return n.ledger.Amend(n.guard.Context(ctx), plan)
}

// LedgerStatus describes a node's copy of the ledger. It is zero if the ledger is empty and trusted.
type LedgerStatus struct {
	Entries int    `json:"entries"`           // including those that are removed or have ended, and excluding the history
	Digest  string `json:"digest"`            // a short hash, in hexadecimal; nodes with the same content have the same
	Unsaved string `json:"unsaved,omitempty"` // why the node cannot write its copy to Config.State; empty if it can

	// Untrusted is why the copy may lack revocations, so that the node accepts no API key. It is
	// empty if the copy is trusted.
	Untrusted string `json:"untrusted,omitempty"`
}

func (n *Node) ledgerStatus() (status LedgerStatus) {
	if v := n.ledger.Entries().View(); !v.IsEmpty() {
		status.Entries, status.Digest = v.Len(), fmt.Sprintf("%08x", v.Span("", "").Digest>>32)
	}
	if err := n.ledger.FlushErr(); err != nil {
		status.Unsaved = err.Error()
	}
	if err := n.ledger.Entries().Distrust(); err != nil {
		status.Untrusted = err.Error()
	}
	return status
}

// addLedgerProblems adds the ledger's problems to the status of its node.
func (n *Node) addLedgerProblems(to *Status) {
	if n.ledger.WasDamaged() {
		to.State.Skipped++
	}
	if to.Ledger.Untrusted != "" && to.JoinError == "" { // its advice works only after a join
		to.Warnings = append(to.Warnings, to.Ledger.Untrusted)
	}
}
