package store

import (
	"fmt"
	"hash/maphash"
	"math"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// capacity counts a Store's keys in total, by kind and by limit, and decides whether more fit. It
// is lock-free and evicts nothing.
type capacity struct {
	plans *plans
	seed  maphash.Seed

	maxKeys    int64
	limitKeys  int64
	keepQuotas bool
	forcing    atomic.Int64 // imports in progress that must fit: see Store.importKept
	keys       atomic.Int64
	quotas     atomic.Int64 // buckets whose spend an eviction would lose for long: see isQuota
	internal   atomic.Int64 // metadata and last-period records, which have countNever
	shares     atomic.Int64 // the internal records of kindShare
	forks      atomic.Int64 // those of kindFork
	shareRoom  atomic.Int64 // the room that shares have taken: see claimShareRoom
	perLimit   limitSketch  // last, because it is large
}

// claimShareRoom gives the shares as much of the quotas' room as is free. A branch must add them even
// to a full store, and evicts nothing for them, so the rest exceed MaxKeys until keys go.
func (cp *capacity) claimShareRoom() {
	free := min(cp.maxQuotas()-cp.quotas.Load(), cp.maxKeys-(cp.keys.Load()-cp.internal.Load()))
	if room := max(min(cp.shares.Load(), free), 0); room != cp.shareRoom.Load() {
		cp.shareRoom.Store(room)
	}
}

// countedShares returns the room that requests cannot use because of shares. Imports can, since they
// would otherwise lose spend.
func (cp *capacity) countedShares() int64 { return min(cp.shareRoom.Load(), cp.shares.Load()) }

// makeRoom counts n more keys of requests if all fit.
func (cp *capacity) makeRoom(n int64) bool { return cp.makeRoomBeside(cp.countedShares(), n) }

// makeRoomBeside is makeRoom with that many counted shares. Other internal records get room on top of
// MaxKeys: they are never evicted, and could otherwise crowd out all rate buckets. With KeepQuotas, so
// do the quotas beyond maxQuotas.
func (cp *capacity) makeRoomBeside(shares, n int64) bool {
	extra := cp.internal.Load() - shares
	switch {
	case !cp.keepQuotas:
	case cp.forcing.Load() > 0:
		extra = math.MaxInt64
	default:
		extra += max(cp.quotas.Load()-cp.maxQuotas(), 0)
	}
	return addUpTo(&cp.keys, n, cp.maxKeys+min(extra, math.MaxInt64-cp.maxKeys))
}

// makeRoomFor is makeRoom for one imported record of any kind. One with countNever always fits.
func (cp *capacity) makeRoomFor(key string) bool {
	if kindOf(key).rules().count != countNever {
		return cp.makeRoomBeside(0, 1)
	}
	cp.keys.Add(1)
	return true
}

func (cp *capacity) releaseRoom(n int64) { cp.keys.Add(-n) }

func (cp *capacity) errNoRoom() error {
	return fmt.Errorf("%w: no room for a new key; raise MaxKeys (--max-keys), currently %d", bucket.ErrFull, cp.maxKeys)
}

func (cp *capacity) describeQuotas() string {
	if shares := cp.shares.Load(); shares > 0 {
		return fmt.Sprintf("%d quotas and %d merge records", cp.quotas.Load(), shares)
	}
	return fmt.Sprintf("%d quotas", cp.quotas.Load())
}

func (cp *capacity) countQuota(number planNumber, key string, n int64) {
	switch kind := kindOf(key); {
	case kind == kindShare:
		cp.shares.Add(n)
		cp.internal.Add(n)
	case kind == kindFork:
		cp.forks.Add(n)
		cp.internal.Add(n)
	case kind.rules().count == countNever:
		cp.internal.Add(n)
	case isQuota(cp.plans.at(number).Limit(), key):
		cp.quotas.Add(n)
	}
}

func (cp *capacity) maxQuotas() int64 { return cp.maxKeys - cp.maxKeys/rateShare }

// quotaRoom returns how many more quotas requests may add. Concurrent ones may overshoot.
func (cp *capacity) quotaRoom() int64 { return cp.maxQuotas() - cp.quotas.Load() - cp.countedShares() }

func (cp *capacity) hasQuotaRoom(n int64) bool { return n == 0 || n <= cp.quotaRoom() }

func (cp *capacity) isFullOfQuotas() bool { return cp.quotas.Load() >= cp.maxQuotas() }

func (cp *capacity) checkQuotaRoom(number planNumber, key string) error {
	if !cp.hasQuotaRoom(1) && isQuota(cp.plans.at(number).Limit(), key) {
		return errQuotaRoom
	}
	return nil
}

// isOverShare reports whether a new quota for r would take room that is kept for other limits.
func (cp *capacity) isOverShare(number planNumber, r *bucket.Request) bool {
	quotas := cp.quotas.Load()
	share := keysPerFree * min(cp.quotaRoom(), math.MaxInt64/keysPerFree)
	return quotas >= share && (r.Durability == bucket.Sync || cp.keepQuotas) && cp.keysOf(cp.limitIDOf(number, r.Key)) >= share
}

// checkImportRoom is checkQuotaRoom for an imported key.
func (cp *capacity) checkImportRoom(number planNumber, key string) error {
	if !cp.keepQuotas && cp.isFullOfQuotas() && isQuota(cp.plans.at(number).Limit(), key) {
		return errQuotaRoom
	}
	return nil
}

// A limitID identifies a limit by its plan and the name that prefixes its keys, because equal
// limits share a plan.
type limitID struct {
	plan planNumber
	cell [sketchRows]uint16 // indexes into limitSketch
}

const (
	sketchRows  = 2
	sketchCells = 1 << 13
)

// limitSketch is a count-min sketch of keys per limit. Two limits collide with a chance of 1 in 67 million.
// A cell overflows beyond 2 billion keys, which would take over 100 GB in one store.
type limitSketch [sketchRows][sketchCells]atomic.Int32

func (ks *limitSketch) add(k limitID, keys int32) {
	for row := range ks {
		ks[row][k.cell[row]].Add(keys)
	}
}

func (ks *limitSketch) count(k limitID) int64 {
	least := ks[0][k.cell[0]].Load()
	for row := 1; row < sketchRows; row++ {
		least = min(least, ks[row][k.cell[row]].Load())
	}
	return int64(least)
}

// keysOf estimates a limit's key count. It is exact if no other limit has the same plan.
func (cp *capacity) keysOf(id limitID) int64 {
	return min(cp.perLimit.count(id), cp.plans.keys(id.plan))
}

func (cp *capacity) limitIDOf(plan planNumber, key string) limitID {
	h := cp.hashName(key) ^ uint64(plan)*0x9E3779B97F4A7C15
	return limitID{plan, [sketchRows]uint16{uint16(h >> 51), uint16(h >> 38 % sketchCells)}}
}

// countKey also takes a reference to the plan.
func (cp *capacity) countKey(plan planNumber, key string) {
	cp.plans.refs(plan).Add(keyRef)
	cp.perLimit.add(cp.limitIDOf(plan, key), 1)
	cp.countQuota(plan, key, 1)
}

func (cp *capacity) uncountKey(plan planNumber, key string) {
	cp.perLimit.add(cp.limitIDOf(plan, key), -1)
	cp.countQuota(plan, key, -1)
	cp.plans.releaseRefs(plan, keyRef)
}

// Key prefixes of transport/rls and transport/gubernator.
const (
	envoyKeys      = "rls"
	gubernatorKeys = "gubernator/"
)

// gubernatorNames bounds client-chosen limit names by hashing them into this many groups.
const gubernatorNames = 256

// hashName hashes the limit name, the first part of keys from transport/middleware.Key and
// internal/policy. It returns 0 for other keys.
func (cp *capacity) hashName(key string) uint64 {
	if rule := kindOf(key).rules().count; rule != countPerLimit { // counted apart from the unnamed keys of its limit
		return maphash.Comparable(cp.seed, rule)
	}
	key = ownerOf(key)
	if rest, ok := strings.CutPrefix(key, gubernatorKeys); ok {
		_, rest, _ = strings.Cut(rest, "/") // after the algorithm
		name, _, _ := cutPart(rest)
		return maphash.Comparable(cp.seed, hashGroup(name))
	}
	if rest, ok := strings.CutPrefix(key, envoyKeys); ok {
		return cp.hashDescriptor(rest)
	}
	name, mark, rest := cutPart(key)
	if mark != ':' && mark != '#' && mark != keyparts.MarkMoney {
		return 0
	}
	for rest != "" {
		if _, mark, rest = cutPart(rest); mark == 0 {
			return 0
		}
	}
	return maphash.String(cp.seed, name)
}

// hashGroup uses FNV-1a, so all processes agree.
func hashGroup(name string) uint32 {
	h := uint32(2166136261)
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619
	}
	return (h ^ h>>16) % gubernatorNames
}

// hashDescriptor hashes the configured parts of an Envoy descriptor: domain, keys and wildcard
// values. Clients may choose the other values.
func (cp *capacity) hashDescriptor(parts string) (h uint64) {
	domain, mark, rest := cutPart(parts)
	h = maphash.String(cp.seed, domain)
	for isValue := false; mark != 0; {
		var part string
		part, mark, rest = cutPart(rest)
		if !isValue || mark == '*' {
			h = h*31 + maphash.String(cp.seed, part)
		}
		isValue = !isValue && mark != '/' // a slash begins a unit, which has no value
	}
	return h
}

// cutPart splits off key's first part: a length, a mark and that many bytes, or # and a hash. The
// mark is 0 if there is none.
func cutPart(key string) (part string, mark byte, rest string) {
	const hash = 43 // bytes of a SHA-256 in base64
	if len(key) > hash && key[0] == '#' {
		return key[:1+hash], '#', key[1+hash:]
	}
	mark, _, rest, ok := keyparts.Cut(key)
	if !ok || strings.IndexByte(":#@-!/*", mark) < 0 && mark != keyparts.MarkMoney && keyparts.IDName(mark) == "" {
		return "", 0, key
	}
	return key[:len(key)-len(rest)], mark, rest
}
