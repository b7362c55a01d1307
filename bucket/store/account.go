package store

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// This file splits a key's quota spend by the copy of the partition that admitted it, so that a
// merge after a network partition counts each token once.

// maxShares bounds a key's shares. A share is its spend on one branch, the history of one diverged
// copy: see branch.go. The oldest are coalesced into one, and then merge by maximum instead of
// adding up.
const maxShares = 8

// hasAccount reports whether st is a quota or window, whose spend adds up across branches.
func hasAccount(st *State) bool {
	l := &st.Limit
	return kindOf(st.Key).rules().merge == mergeSum && l.Tokens == 0 && l.Window != bucket.Concurrency && l.Window != bucket.Sliding
}

// An account is a key's quota or window spend in one copy of a partition, broken down by branch.
type account struct {
	debt    State            // of the key; zero if it has no debt
	records []State          // of its shares
	shares  map[uint64]int64 // by branch, excluding the current one
}

func (a *account) addShare(share shareID, st *State) {
	if slices.ContainsFunc(a.records, func(r State) bool { return r.Key == st.Key }) {
		return // a partial copy can list a record twice
	}
	if a.shares == nil {
		a.shares = map[uint64]int64{}
	}
	branch, debt := share.branch, st.Debt
	if share.isNegative {
		debt = -debt
	}
	a.records, a.shares[branch] = append(a.records, *st), a.shares[branch]+debt
}

func (a *account) sumEarlierShares() (sum int64) {
	for _, share := range a.shares {
		sum += share
	}
	return sum
}

// allShares returns the spend on each branch, including present, the current one. It omits the debt
// that was only assumed, after a failover lost the bucket.
func (a *account) allShares(present uint64) map[uint64]int64 {
	all := map[uint64]int64{}
	maps.Copy(all, a.shares)
	all[present] += a.debt.Debt - max(a.debt.Assumed, 0) - a.sumEarlierShares()
	return all
}

// coalesceCutoff returns the branch whose share absorbs all older ones.
//
// Nothing marks a coalesced share, so the next merge must find the same cutoff or a later one. Empty
// shares therefore do not count: they are not stored.
func coalesceCutoff(present uint64, copies ...map[uint64]int64) uint64 {
	branches := []uint64{present}
	for _, shares := range copies {
		for branch, share := range shares {
			if share != 0 {
				branches = append(branches, branch)
			}
		}
	}
	slices.Sort(branches)
	branches = slices.Compact(branches)
	return branches[max(len(branches)-maxShares, 0)]
}

func coalesceShares(shares map[uint64]int64, upTo uint64) map[uint64]int64 {
	lumped := map[uint64]int64{}
	for branch, share := range shares {
		lumped[max(branch, upTo)] += share
	}
	return lumped
}

// A partitionCopy is an exported partition, grouped for a merge. An export's order is random, so
// accounts and their records are updated in sorted order, which keeps simulations reproducible.
type partitionCopy struct {
	branch   uint64
	ids      []accountID // sorted
	accounts map[accountID]*account
	others   []State // rates and bookkeeping records, whose debts may encode names and times
}

func groupByAccount(states []State) *partitionCopy {
	c := &partitionCopy{accounts: map[accountID]*account{}}
	for i := range states {
		st := &states[i]
		switch rule := kindOf(st.Key).rules().merge; {
		case rule == mergeBranch:
			c.branch = decodeMetadata(*st).branch
		case rule == mergeShare:
			id, share := decodeShareKey(st.Key)
			c.account(id).addShare(share, st)
		case !hasAccount(st) || st.Debt <= 0:
			c.others = append(c.others, *st)
		default:
			if st.HasHistory() {
				c.others = append(c.others, State{Key: st.Key, Limit: st.Limit, Penalty: st.Penalty})
			}
			if a := c.account(accountOf(st)); st.Debt > a.debt.Debt { // a replica may also have it under a former limit: see parked.go
				a.debt = *st
			}
		}
	}
	c.sortIDs()
	return c
}

func (c *partitionCopy) sortIDs() {
	slices.SortFunc(c.ids, func(a, b accountID) int { return bytes.Compare(a[:], b[:]) })
}

func (c *partitionCopy) account(id accountID) *account {
	if c.accounts[id] == nil {
		c.ids, c.accounts[id] = append(c.ids, id), &account{}
	}
	return c.accounts[id]
}

// leaveBranch returns the record updates that leave the current branch for next. A key without debt
// loses its shares.
func (a *account) leaveBranch(id accountID, present, next uint64) []State {
	changes := slices.SortedFunc(slices.Values(a.records), func(x, y State) int { return strings.Compare(x.Key, y.Key) })
	for i := range changes {
		changes[i].Debt = 0
	}
	if a.debt.Debt == 0 {
		return changes
	}
	shares := a.allShares(present)
	maps.DeleteFunc(shares, func(_ uint64, share int64) bool { return share == 0 })
	return appendShares(changes, id, coalesceShares(shares, coalesceCutoff(next, shares)), &a.debt)
}

// appendShares appends the records of an account's shares, which have the limit and period of like.
func appendShares(records []State, id accountID, shares map[uint64]int64, like *State) []State {
	for _, branch := range slices.Sorted(maps.Keys(shares)) {
		amount := shares[branch]
		key := shareKey(id, shareID{branch: branch, isNegative: amount < 0})
		records = append(records, State{Key: key, Limit: like.Limit, Debt: max(amount, -amount), Left: like.Left})
	}
	return records
}
