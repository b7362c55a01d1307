package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
)

// Ledger returns the node's copy of the replicated overrides and API keys, always the same Map.
// Only Amend may change it. It finishes loading before the node is ready.
func (n *Node) Ledger() *ledger.Map {
	if n.ledger == nil { // the zero Node, with which callers validate a gateway's configuration
		return new(ledger.Map)
	}
	return n.ledger.Entries()
}

// Amend atomically applies the change that plan computes from the current ledger, or returns plan's
// error. Calls are serialized. An empty Amendment sends nothing, and its Receipt lists no missing
// member. Each record is logged locally, and the first ten become events. Nothing is applied if
// the caller has left by then, because the change could replace a later one: see protocol.ConfirmCaller.
//
// Amend returns once all members have the change (on disk, with Config.StateDir), or after a second.
// Other errors wrap ErrNotReady (plan was not called), ErrNotSaved or ledger.ErrFull, or come from
// ctx or ledger.View.Prepare. An error changes nothing, though a write to a hung or failing disk may
// appear after a restart, in which case the error says so.
func (n *Node) Amend(ctx context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error) {
	return n.ledger.Amend(n.guard.Context(ctx), plan)
}

// LedgerStatus describes a node's copy of the ledger. It is zero if the ledger is empty and trusted.
type LedgerStatus struct {
	Entries int    `json:"entries"`           // includes removed and expired entries, but not history
	Digest  string `json:"digest"`            // short hexadecimal content hash
	Unsaved string `json:"unsaved,omitempty"` // the error writing to Config.StateDir, if any

	// Untrusted, if set, is why the copy may lack revocations. The node then rejects all API keys.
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

func (n *Node) addLedgerProblems(to *Status) {
	if n.ledger.WasDamaged() {
		to.State.Skipped++
	}
	if to.Ledger.Untrusted != "" && to.JoinError == "" { // the fix that it suggests works only after a join
		to.Warnings = append(to.Warnings, to.Ledger.Untrusted)
	}
}
