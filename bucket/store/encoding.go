package store

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
	"github.com/noriahq/noria/bucket/keyparts"
)

// This file has the encoding of every kind of record, which recordkind.go defines. Peers and state
// files contain these bytes, so they must never change. Parked and closing records keep a key's
// debt under a former limit and in the last period. The kinds from share on are
// metadata for merging diverged copies. Integers are big-endian, and sizes in bytes are in
// parentheses.
//
//	kind      key                                    State.Debt
//	bucket    any UTF-8                              the debt
//	gateway   UTF-8: see keyparts.IsReserved         defined by the gateway
//	parked    ff period(8) stem                      the debt
//	closing   ff period(8) fc end(8) stem            the debt when the period ended
//	share     fd accountID(16) branch(8) '+' or '-'  the amount to add or subtract
//	branch    fd "branch"                            the branch number
//	fork      fd "fork" branch(8) parent(8) others   the deadline plus 1
//	ended     fd "ended" ranges                      1
//	ancestor  fd "ancestor" term(8)                  the round plus 1
//	loss      fd "term", and fd "round"              that field of the Loss
//
// The period is a hash of the limit's window, and the end is in Unix seconds. The stem is the key of
// the owner (the request key that the record belongs to) or, if that is too long, fe and its
// SHA-256. Each of the others is name(4) boot(8), and each range is first(8) last(8) parent(8). Only
// its length identifies a share, so new metadata must have another length.

// No marker occurs in UTF-8, so no valid request can name a record that has one.
const (
	closingMark  = "\xfc"
	metadataMark = "\xfd"
	hashMark     = "\xfe"
	ownedMark    = "\xff"

	branchKey      = metadataMark + "branch"
	forkPrefix     = metadataMark + "fork"
	endedPrefix    = metadataMark + "ended"
	ancestorPrefix = metadataMark + "ancestor"
	lossTermKey    = metadataMark + "term"
	lossRoundKey   = metadataMark + "round"
	outdatedKey    = metadataMark + "outdated"
)

const (
	parkedPrefixLen  = len(ownedMark) + 8
	closingPrefixLen = parkedPrefixLen + len(closingMark) + 8
	sharePrefixLen   = len(metadataMark) + len(accountID{})
	shareKeyLen      = sharePrefixLen + 8 + 1
	forkPrefixLen    = len(forkPrefix) + 8 + 8
	processLen       = 4 + 8
	endedRangeLen    = 3 * 8

	maxClosingOwner = bucket.MaxKey - closingPrefixLen // bytes; a longer key gets no closing record
)

// hasMarker reports whether key starts with a marker. It protects internal records where CheckKey
// is skipped.
func hasMarker(key string) bool { return key != "" && key[0] >= closingMark[0] }

// kindOf returns the kind of the State with that key. A malformed key counts as kindBucket, so
// CheckKey rejects it. kindOf is inlined, and the first byte decides for most keys.
func kindOf(key string) recordKind {
	if key == "" || key[0] < 0xfd && key[0] != 'n' { // neither a marker nor "noria/"
		return kindBucket
	}
	return decodeKind(key)
}

func decodeKind(key string) recordKind {
	switch {
	case keyparts.IsReserved(key):
		return kindGateway
	case hasOwner(key) && hasPeriodEnd(key):
		return kindClosing
	case hasOwner(key):
		return kindParked
	case !strings.HasPrefix(key, metadataMark) || key == metadataMark:
		return kindBucket
	case len(key) == shareKeyLen:
		return kindShare
	case key == branchKey:
		return kindBranch
	case key == lossTermKey || key == lossRoundKey || key == outdatedKey:
		return kindLoss
	case len(key) == len(ancestorPrefix)+8 && strings.HasPrefix(key, ancestorPrefix):
		return kindAncestor
	case len(key) > forkPrefixLen && (len(key)-forkPrefixLen)%processLen == 0 && strings.HasPrefix(key, forkPrefix):
		return kindFork
	case len(key) > len(endedPrefix) && (len(key)-len(endedPrefix))%endedRangeLen == 0 && strings.HasPrefix(key, endedPrefix):
		return kindEnded
	}
	return kindNewMetadata
}

// checkStoredKey is CheckKey for a key from another store, which may be of any kind.
func checkStoredKey(key string, l *bucket.Limit) error {
	scope := kindOf(key).rules().scope
	isWellFormed := scope == scopePartition || scope == scopeOwner && key == ownedKey(l, key[parkedPrefixLen:])
	if isWellFormed && len(key) <= bucket.MaxKey && l.Tokens == 0 {
		return nil
	}
	return bucket.CheckKey(key)
}

func encodeUint64(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

func decodeUint64(s string) uint64 { return binary.BigEndian.Uint64([]byte(s[:8])) }

// Parked and closing records.

func hasOwner(key string) bool { return len(key) > parkedPrefixLen && key[0] == ownedMark[0] }

func hasPeriodEnd(key string) bool {
	return len(key) > closingPrefixLen && key[parkedPrefixLen] == closingMark[0]
}

// ownerOf returns the stem of a parked or closing record, and any other key unchanged.
func ownerOf(key string) string {
	switch {
	case !hasOwner(key):
		return key
	case hasPeriodEnd(key):
		return key[closingPrefixLen:]
	}
	return key[parkedPrefixLen:]
}

// withoutPeriod strips the period from the key of a parked or closing record, and returns other keys
// unchanged. For a parked record, the result is the stem. For a closing record, it is not a valid
// key, which keeps last period's debt apart from the owner's.
func withoutPeriod(key string) string {
	if hasOwner(key) {
		return key[parkedPrefixLen:]
	}
	return key
}

func stemOf(owner string) string {
	if len(owner) <= bucket.MaxKey-parkedPrefixLen {
		return owner
	}
	sum := sha256.Sum256([]byte(owner))
	return hashMark + string(sum[:])
}

func ownedKey(l *bucket.Limit, suffix string) string {
	h := fnv.New64a()
	h.Write(append(binary.BigEndian.AppendUint64([]byte{byte(l.Window)}, uint64(l.Per)), l.Zone...))
	return ownedMark + encodeUint64(h.Sum64()) + suffix
}

func parkedKey(owner string, l *bucket.Limit) string { return ownedKey(l, stemOf(owner)) }

// closingKey accepts the key of a bucket or of a parked record.
func closingKey(key string, l bucket.Limit, end time.Time) string {
	return ownedKey(&l, closingMark+encodeUint64(uint64(end.Unix()))+ownerOf(key))
}

func closingEnd(key string) time.Time {
	return time.Unix(int64(decodeUint64(key[parkedPrefixLen+len(closingMark):])), 0).UTC()
}

// Shares.

// An accountID identifies a key's debt in a limit's period, whether or not it is parked.
type accountID [16]byte

func accountOf(st *State) accountID {
	key := st.Key
	if !hasOwner(key) {
		key = parkedKey(key, &st.Limit)
	}
	sum := sha256.Sum256([]byte(key))
	return accountID(sum[:len(accountID{})])
}

// A shareID identifies a share record within its account. A share is the part of the debt that one
// diverged copy admitted: see branch.go. A debt cannot be negative, so a branch has up to two
// records, and its share is their difference.
type shareID struct {
	branch     uint64
	isNegative bool
}

func shareKey(account accountID, share shareID) string {
	sign := "+"
	if share.isNegative {
		sign = "-"
	}
	return metadataMark + string(account[:]) + encodeUint64(share.branch) + sign
}

func decodeShareKey(key string) (accountID, shareID) {
	account := accountID([]byte(key[len(metadataMark):sharePrefixLen]))
	return account, shareID{branch: decodeUint64(key[sharePrefixLen:]), isNegative: key[shareKeyLen-1] == '-'}
}

// Branches, forks, ancestors and losses.

// numberState returns the record that stores a number, which must be less than MaxQuota. The number
// 0 is the same as no record.
func numberState(key string, number uint64) State {
	return State{Key: key, Limit: bucket.Limit{Burst: bucket.MaxQuota}, Debt: int64(number)}
}

func encodeBranch(branch uint64) State { return numberState(branchKey, branch) }

func encodeFork(f Fork) State {
	key := []byte(forkPrefix + encodeUint64(f.Branch) + encodeUint64(f.Parent))
	for _, o := range f.Others {
		key = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(key, o.Name), o.Boot)
	}
	return numberState(string(key), f.Deadline+1)
}

func decodeFork(st *State) Fork {
	key := st.Key[len(forkPrefix):]
	f := Fork{Branch: decodeUint64(key), Parent: decodeUint64(key[8:]), Deadline: uint64(max(st.Debt, 1) - 1)}
	for o := range slices.Chunk([]byte(st.Key[forkPrefixLen:]), processLen) {
		f.Others = append(f.Others, Process{Name: binary.BigEndian.Uint32(o), Boot: binary.BigEndian.Uint64(o[4:])})
	}
	return f
}

func encodeEnded(all endedBranches) State {
	key := []byte(endedPrefix)
	for _, r := range all {
		key = append(key, encodeUint64(r.first)+encodeUint64(r.last)+encodeUint64(r.parent)...)
	}
	return numberState(string(key), 1)
}

// decodeEnded omits invalid ranges.
func decodeEnded(key string) (all endedBranches) {
	for key = key[len(endedPrefix):]; key != ""; key = key[endedRangeLen:] {
		r := endedRange{first: decodeUint64(key), last: decodeUint64(key[8:]), parent: decodeUint64(key[16:])}
		if 0 < r.parent && r.parent < r.first && r.first <= r.last && r.last < bucket.MaxQuota {
			all = append(all, r)
		}
	}
	return all
}

func encodeLoss(loss Loss) []State {
	return []State{numberState(lossTermKey, loss.Term), numberState(lossRoundKey, loss.Round)}
}

// encodeAncestor uses one key per term, so a merge yields the union of ancestors.
func encodeAncestor(a Ancestor) State {
	return numberState(ancestorPrefix+encodeUint64(a.Term), a.Round+1)
}

// decodeAncestor requires a positive debt.
func decodeAncestor(key string, debt int64) Ancestor {
	return Ancestor{Term: decodeUint64(key[len(ancestorPrefix):]), Round: uint64(debt - 1)}
}

// metadata has the branch and the loss of an exported partition. Missing numbers are 0.
type metadata struct {
	branch    uint64
	hasBranch bool
	loss      Loss
}

func decodeMetadata(states ...State) (m metadata) {
	for i := range states {
		switch st := &states[i]; st.Key {
		case branchKey:
			m.branch, m.hasBranch = uint64(st.Debt), true
		case lossTermKey:
			m.loss.Term = uint64(st.Debt)
		case lossRoundKey:
			m.loss.Round = uint64(st.Debt)
		}
	}
	return m
}

// Request IDs. They must be UTF-8, so their markers are control characters.
const (
	creditMark       = "\x00"
	hashedCreditMark = "\x00#"
	holdMark         = "\x00="
	costMark         = "\x01"
	syncKeyID        = "\x02" // if Refunded, it lists a sync key: see Store.FreezeChanged
	syncBlockID      = "\x03" // the same, for one with a Sync block
)

// CreditID returns the ID that deduplicates a Credit with id, distinct from that of a Take.
func CreditID(id string) string {
	switch {
	case id == "":
		return ""
	case len(id) < bucket.MaxID:
		return creditMark + id
	}
	sum := sha256.Sum256([]byte(id))
	return hashedCreditMark + base64.RawURLEncoding.EncodeToString(sum[:])
}

// NewCostID returns an ID for reporting an incurred cost, which a node retries until a holder
// responds. Retries arrive soon, so these IDs have a smaller, separate cache. A retry is
// deduplicated within idAge and maxIDs / costIDShare other costs: by default, 16 seconds at 1,000
// costs per second.
func NewCostID() string { return costMark + rand.Text() }

func isCostID(id string) bool { return strings.HasPrefix(id, costMark) }

// Reservations and holds.

// holdRound is added to the Round of a hold, the right to roll back a charge. No reservation
// reaches it, so a request cannot pass for a hold by its choice of ID.
const holdRound = 1 << 62

func (r *Reserved) kind() recordKind {
	if r.Round >= holdRound && strings.HasPrefix(r.ID, holdMark) {
		return kindHold
	}
	return reservationKind(r.Key)
}

// reservationKind returns the kind of the reservations under key.
func reservationKind(key string) recordKind {
	if hasOwner(key) {
		return kindReservationCopy
	}
	return kindReservation
}

// encode returns h as a Reserved whose ID identifies the charge and the attempt. A release that does
// not know holds treats it as a reservation that never settles, so the charge stays.
func (h *holdState) encode(l bucket.Limit) Reserved {
	id := binary.BigEndian.AppendUint64(make([]byte, 0, 24), h.name)
	id = binary.BigEndian.AppendUint64(id, h.attempt.Coordinator)
	id = binary.BigEndian.AppendUint64(id, h.attempt.Number)
	r := Reserved{
		Key: h.key, ID: holdMark + base64.RawURLEncoding.EncodeToString(id), Limit: l, Cost: h.cost,
		Round: holdRound + h.round, Left: h.left,
		Step: uint64(h.take),
	}
	switch {
	case h.isFinal:
		r.Settled, r.Charged = true, h.cost
	case h.isReleased:
		r.Canceled, r.MaxRefund = true, h.refundedUnits
	default:
		r.MaxRefund, r.Debt = h.refundable, h.debt
	}
	return r
}

// decodeHold requires kindHold. ok is false if the ID is malformed.
func decodeHold(r *Reserved) (h holdState, ok bool) {
	id, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(r.ID, holdMark))
	if err != nil || len(id) != 24 {
		return h, false
	}
	h = holdState{
		key: r.Key, name: binary.BigEndian.Uint64(id), cost: r.Cost, round: r.Round - holdRound, left: r.Left, take: steps.TakeID(r.Step),
	}
	h.attempt = Attempt{Coordinator: binary.BigEndian.Uint64(id[8:]), Number: binary.BigEndian.Uint64(id[16:])}
	switch {
	case r.Settled:
		h.isFinal = true
	case r.Canceled:
		h.isReleased, h.refundedUnits = true, r.MaxRefund
	default:
		h.refundable, h.debt = r.MaxRefund, r.Debt
	}
	return h, true
}
