package store

// A chargeIndex finds the keyCharges (refundable charges) of a shard's keys. The zero value is
// empty.
//
// It is a chained hash table, and not a map, because each take looks up its key in one of a thousand
// small indexes, which do not stay in the CPU cache. A map lookup then has twice as many cache misses.
type chargeIndex struct {
	chains []*keyCharges // its length is 0 or a power of two
	count  int
}

// An indexEntry is the part of a keyCharges that a chargeIndex reads.
type indexEntry struct {
	hash uint64 // of key.key
	next *keyCharges
	key  shardKey // cloned
}

func (x *chargeIndex) chainOf(hash uint64) **keyCharges {
	return &x.chains[hash&uint64(len(x.chains)-1)]
}

// find returns nil for an unknown key.
func (x *chargeIndex) find(hash uint64, key shardKey) *keyCharges {
	if x.count == 0 {
		return nil
	}
	k := *x.chainOf(hash)
	for k != nil && (k.hash != hash || k.key != key) {
		k = k.next
	}
	return k
}

// add requires that x lacks k's key.
func (x *chargeIndex) add(k *keyCharges) {
	if 2*x.count >= len(x.chains) {
		grown := chargeIndex{chains: make([]*keyCharges, max(2*len(x.chains), 4))}
		for old := range x.all {
			grown.link(old)
		}
		*x = grown
	}
	x.link(k)
}

func (x *chargeIndex) link(k *keyCharges) {
	chain := x.chainOf(k.hash)
	k.next, *chain = *chain, k
	x.count++
}

// remove requires that x has k.
func (x *chargeIndex) remove(k *keyCharges) {
	link := x.chainOf(k.hash)
	for *link != k {
		link = &(*link).next
	}
	*link, k.next = k.next, nil
	x.count--
}

// all yields the entries in no particular order. The caller may link the current one into another index.
func (x *chargeIndex) all(yield func(*keyCharges) bool) {
	for _, k := range x.chains {
		for k != nil {
			next := k.next
			if !yield(k) {
				return
			}
			k = next
		}
	}
}
