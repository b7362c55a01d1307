package bucket

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
)

// maxShares limits the shares of a key: see Store.Branch. The oldest ones are lumped together, and for their sum the larger one counts.
const maxShares = 8

// An accountID names the debt of a key in the period of a limit. A parked debt has the same one as its owner.
type accountID [16]byte

func accountOf(st *State) accountID {
	key := st.Key
	if !isParked(key) {
		key = parkedKey(stemOf(key), &st.Limit)
	}
	sum := sha256.Sum256([]byte(key))
	return accountID(sum[:len(accountID{})])
}

// hasAccount reports whether st is the state of a quota or a window, whose spending in different branches is added.
func hasAccount(st *State) bool {
	return !IsBookkeeping(st.Key) && st.Limit.Tokens == 0 && st.Limit.Window != Concurrency && st.Limit.Window != Sliding
}

// These are the lengths of the result of shareKey, up to the branch and in all.
const (
	sharePrefixLen = 1 + len(accountID{})
	shareKeyLen    = sharePrefixLen + 8 + 1
)

func isShare(key string) bool { return isInternal(key) && len(key) == shareKeyLen }

// shareKey returns the key of one of the two records of a share. The share is the debt of the one with the sign '+', less that of the
// one with '-'.
func shareKey(id accountID, branch uint64, sign byte) string {
	return string(append(binary.BigEndian.AppendUint64(append([]byte{internalMark}, id[:]...), branch), sign))
}

// An account is the spending of a key under a quota or a window, in one copy.
type account struct {
	debt    State            // of the key; zero if it has no debt
	records []State          // of its shares
	shares  map[uint64]int64 // by branch, without the present one
}

// add counts st, a record of a share of a.
func (a *account) add(st *State) {
	if slices.ContainsFunc(a.records, func(r State) bool { return r.Key == st.Key }) {
		return // a Lineage gives a parked debt and its owner the same records
	}
	if a.shares == nil {
		a.shares = map[uint64]int64{}
	}
	branch, debt := binary.BigEndian.Uint64([]byte(st.Key[sharePrefixLen:])), st.Debt
	if st.Key[shareKeyLen-1] == '-' {
		debt = -debt
	}
	a.records, a.shares[branch] = append(a.records, *st), a.shares[branch]+debt
}

// earlier returns the sum of the shares of earlier branches.
func (a *account) earlier() (sum int64) {
	for _, share := range a.shares {
		sum += share
	}
	return sum
}

// allShares returns the shares of a, with that of the present branch.
func (a *account) allShares(present uint64) map[uint64]int64 {
	all := map[uint64]int64{}
	maps.Copy(all, a.shares)
	all[present] += a.debt.Debt - a.earlier()
	return all
}

// lumpedUpTo returns the newest of the given branches whose share includes those of all older ones.
func lumpedUpTo(branches []uint64) uint64 {
	slices.Sort(branches)
	branches = slices.Compact(branches)
	return branches[max(len(branches)-maxShares, 0)]
}

// lump adds the shares of the branches before the given one to its share.
func lump(shares map[uint64]int64, upTo uint64) map[uint64]int64 {
	lumped := map[uint64]int64{}
	for branch, share := range shares {
		lumped[max(branch, upTo)] += share
	}
	return lumped
}

// A copyOf is an exported partition, sorted for a merge.
type copyOf struct {
	branch   uint64
	ids      []accountID // in the order of the states
	accounts map[accountID]*account
	others   []State // rates, and bookkeeping, whose debts may stand for names and times
}

func sortCopy(states []State) *copyOf {
	c := &copyOf{accounts: map[accountID]*account{}}
	for i := range states {
		switch st := &states[i]; {
		case st.Key == branchKey:
			c.branch = decodeMetadata(*st).branch
		case isShare(st.Key):
			c.account(accountID([]byte(st.Key[1:]))).add(st)
		case !hasAccount(st) || st.Debt <= 0:
			c.others = append(c.others, *st)
		default:
			if st.HasHistory() {
				c.others = append(c.others, State{Key: st.Key, Limit: st.Limit, Penalty: st.Penalty})
			}
			if a := c.account(accountOf(st)); st.Debt > a.debt.Debt { // a replica may have a debt both parked and not
				a.debt = *st
			}
		}
	}
	return c
}

func (c *copyOf) account(id accountID) *account {
	if c.accounts[id] == nil {
		c.ids, c.accounts[id] = append(c.ids, id), &account{}
	}
	return c.accounts[id]
}

// endBranch returns the changes to the records of a that end the present branch. A key without a debt loses its shares.
func (a *account) endBranch(id accountID, present, next uint64) []State {
	changes := slices.Clone(a.records)
	for i := range changes {
		changes[i].Debt = 0
	}
	if a.debt.Debt == 0 {
		return changes
	}
	shares := a.allShares(present)
	maps.DeleteFunc(shares, func(_ uint64, share int64) bool { return share == 0 })
	shares = lump(shares, lumpedUpTo(append(slices.Collect(maps.Keys(shares)), next)))
	for _, branch := range slices.Sorted(maps.Keys(shares)) {
		st := State{Key: shareKey(id, branch, '+'), Limit: a.debt.Limit, Debt: shares[branch], Left: a.debt.Left}
		if st.Debt < 0 {
			st.Key, st.Debt = shareKey(id, branch, '-'), -st.Debt
		}
		changes = append(changes, st)
	}
	return changes
}
