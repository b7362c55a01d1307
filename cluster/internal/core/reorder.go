package core

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// replacements records which message last replaced each replicated bucket. A delayed message must
// not raise its usage again, because the refunds in between are marked done and no retry would
// lower it.
type replacements struct {
	young, old map[ring.Partition]map[string]version
	added      int // keys in young
}

// maxReplacements bounds each generation. An evicted key keeps the higher usage.
const maxReplacements = 1 << 13

// record notes the replacements in pl, which was applied in order.
func (r *replacements) record(pl *Parcel, seq uint64) {
	for i := range pl.Changes {
		if !pl.Changes[i].Replaces { // set if usage may have dropped, as after a refund or reset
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
		keys[strings.Clone(pl.Changes[i].Key)] = versionAt(pl.Term, seq)
		r.added += len(keys) - before
	}
}

func (r *replacements) forget(p ring.Partition) {
	delete(r.young, p)
	delete(r.old, p)
}

func (r *replacements) last(p ring.Partition, key string) version {
	if v, ok := r.young[p][key]; ok {
		return v
	}
	return r.old[p][key]
}

// withoutReplaced copies pl, omitting buckets that the same holder's later message replaced.
// Request IDs and reservations stay, since they may not have fit in that message.
func (r *replacements) withoutReplaced(pl *Parcel, seq uint64) *Parcel {
	isOvertaken := func(st store.State) bool {
		last := r.last(pl.Partition, st.Key)
		return last.Term == pl.Term && last.Seq > seq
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
