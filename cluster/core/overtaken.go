package core

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// replacements records which message last replaced a bucket in the replicas here. An earlier message that arrives afterwards
// must not raise the debt again: the replica knows that the refunds in between are done, so no retry would lower it.
type replacements struct {
	young, old map[ring.Partition]map[string]version
	added      int // keys that were added to young
}

// maxReplacements bounds each of the two generations. A key that is forgotten keeps the larger debt.
const maxReplacements = 1 << 13

// record records the replacements in pl, which was applied in order. round is the number of its message.
func (r *replacements) record(pl *Parcel, round uint64) {
	for i := range pl.Changes {
		if !pl.Changes[i].Replaces {
			continue
		}
		if r.young == nil || r.added >= maxReplacements {
			r.old, r.young, r.added = r.young, make(map[ring.Partition]map[string]version), 0
		}
		keys := r.young[pl.Partition]
		if keys == nil {
			keys = make(map[string]version)
			r.young[pl.Partition] = keys
		}
		before := len(keys)
		keys[strings.Clone(pl.Changes[i].Key)] = version{pl.Term, round}
		r.added += len(keys) - before
	}
}

// forget removes the records of p, whose replica is dropped.
func (r *replacements) forget(p ring.Partition) {
	delete(r.young, p)
	delete(r.old, p)
}

// last returns the version of the message that last replaced key in p, or zero.
func (r *replacements) last(p ring.Partition, key string) version {
	if v, ok := r.young[p][key]; ok {
		return v
	}
	return r.old[p][key]
}

// withoutOvertaken returns a copy of pl without the buckets that a later message of the same holder has replaced. Their request
// IDs and reservations stay, because that message may have had no room for them.
func (r *replacements) withoutOvertaken(pl *Parcel, round uint64) *Parcel {
	isOvertaken := func(st bucket.State) bool {
		last := r.last(pl.Partition, st.Key)
		return last.term == pl.Term && last.round > round
	}
	rest := *pl
	rest.States = slices.DeleteFunc(slices.Clone(pl.States), isOvertaken)
	rest.Changes, rest.IDs, rest.Reserved = nil, slices.Clip(pl.IDs), slices.Clip(pl.Reserved)
	for _, c := range pl.Changes {
		if isOvertaken(c.State) {
			rest.IDs, rest.Reserved = append(rest.IDs, c.IDs...), append(rest.Reserved, c.Reserved...)
		} else {
			rest.Changes = append(rest.Changes, c)
		}
	}
	return &rest
}
