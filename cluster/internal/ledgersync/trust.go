package ledgersync

import (
	"errors"
	"fmt"
	"slices"

	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/ring"
)

// The ledger has the replicated overrides and API keys. A stale copy could accept a revoked key. A
// copy is complete once it has synced with the cluster since startup, and intact if it comes from
// no damaged file.

// The reasons for which a node does not trust its ledger. Unauthenticated callers see them, so they
// name no path or member.
var (
	errLedgerStale   = errors.New("API keys cannot be verified: the ledger has not synced with a quorum since a restart")
	errLedgerDamaged = errors.New("API keys cannot be verified: the saved ledger is damaged and may lack revocations; start the other nodes or, " +
		"if none has a copy, repeat the revocations, delete ledger.damaged in a holder's state directory and restart that node")
)

// A trustTracker decides whether the node's ledger may lack revocations, and publishes that as ledger.Map.Distrust.
//
// A copy from an earlier run is untrusted, and so is that of a starting node which merges an
// untrusted one. A gateway trusts its copy once it has merged a complete one. A holder must be part
// of a quorum, and have merged one of these:
//
//   - a complete copy;
//   - intact copies of a quorum;
//   - the copies of all voters, of which at least one is intact.
//
// Trust lasts until the run ends.
type trustTracker struct {
	config     *Config
	store      *localLedger
	isRestored bool // an earlier run has used Config.Dir
}

func (t *trustTracker) isTrusted() bool { return t.store.entries.Distrust() == nil }

// load reads the saved ledger, and distrusts it.
func (t *trustTracker) load() error {
	err := t.store.load()
	if t.isRestored || t.store.hadFile || t.store.isDamaged.Load() {
		t.distrust()
	}
	return err
}

func (t *trustTracker) distrust() {
	if t.store.isDamaged.Load() {
		t.store.entries.SetDistrust(errLedgerDamaged)
	} else {
		t.store.entries.SetDistrust(fmt.Errorf("%w; %s", errLedgerStale, t.config.QuorumAdvice))
	}
}

// inherit adopts the Damaged and Untrusted flags of a member's copy, before an incomplete copy pulls
// from it.
func (t *trustTracker) inherit(response *reconcile.Message) {
	if response.Has(reconcile.Damaged) && !t.store.hadFile {
		t.store.isDamaged.Store(true)
	}
	if response.Has(reconcile.Untrusted) {
		t.distrust()
	}
}

// flagsFor returns the flags that describe this node's copy to a member. It fails if they matter,
// and the member is not in the view yet.
func (t *trustTracker) flagsFor(id ring.Member) (reconcile.Flags, error) {
	if t.isTrusted() {
		return 0, nil
	}
	v := t.config.Peers.Followed()
	if v == nil || v.Member(id) == nil {
		return 0, errors.New("the node is starting, and has not discovered the sender yet")
	}
	flags := reconcile.Untrusted
	if t.store.isDamaged.Load() {
		flags |= reconcile.Damaged
	}
	if t.awaitsHolders() {
		flags |= reconcile.Awaiting
	}
	return flags, nil
}

func (t *trustTracker) awaitsHolders() (awaits bool) {
	t.config.Core.Inspect(func(c *core.Core) { awaits = len(c.Awaited()) > 0 })
	return awaits
}

// needsOthers reports whether trust depends on nodes that may start only when this one is ready.
func (t *trustTracker) needsOthers(outcomes []outcome) bool {
	return !t.isTrusted() && (t.store.isDamaged.Load() || t.awaitsHolders() || anyMerged(outcomes, reconcile.Awaiting))
}

// verify trusts the node's copy if the given exchanges allow that, and reports whether it is trusted.
func (t *trustTracker) verify(outcomes []outcome) bool {
	if t.isTrusted() {
		return true
	}
	areEnough := false
	t.config.Core.Inspect(func(c *core.Core) { areEnough = t.areEnough(c, outcomes) })
	if !areEnough {
		return false
	}
	if t.store.isDamaged.Swap(false) && t.store.dir != nil {
		t.store.rewriteSoon()
	}
	t.store.entries.SetDistrust(nil)
	return true
}

// areEnough applies the rules in the comment of trustTracker.
func (t *trustTracker) areEnough(c *core.Core, outcomes []outcome) bool {
	switch hasComplete := anyMerged(outcomes, reconcile.Complete); {
	case t.config.IsGateway():
		return hasComplete
	case len(c.Awaited()) > 0 || !c.IsDeciding(t.config.Now()):
		return false
	case hasComplete:
		return true
	case anyMerged(outcomes, reconcile.Awaiting): // that member's files may name a later voter set
		return false
	}
	hasDamage := t.store.isDamaged.Load() || anyMerged(outcomes, reconcile.Damaged)
	merged, intact := 0, 0
	count := func(id ring.Member, isIntact bool) {
		if c.IsJoining(id) {
			return
		}
		merged++
		if isIntact {
			intact++
		}
	}
	count(t.config.Self, !t.store.isDamaged.Load())
	for _, o := range outcomes {
		if o.err == nil && !o.member.Gateway {
			count(o.member.ID, !o.response.Has(reconcile.Damaged) && (o.hasEntries() || !hasDamage)) // an empty copy repairs nothing
		}
	}
	return 2*intact > c.Size() || intact > 0 && merged >= c.Size()
}

// anyMerged reports whether one of the exchanges has merged a copy with the given flag.
func anyMerged(outcomes []outcome, flag reconcile.Flags) bool {
	return slices.ContainsFunc(outcomes, func(o outcome) bool { return o.err == nil && o.response.Has(flag) })
}
