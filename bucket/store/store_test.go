package store

import (
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Random actions must affect the stores and the reference alike (see machine). "hold" makes a
// refundable charge, and "freeze, hold" stops and resumes serving a partition.
func TestStoreMatchesReferenceModel(t *testing.T) {
	testtier.SkipUnderRace(t)
	seed := maphash.MakeSeed()
	keys := machineKeys(seed)
	checkMany(t, 5, func(t *rapid.T) {
		m := newMachine(t, seed, keys)
		t.Repeat(map[string]func(*rapid.T){
			"": m.checkAll,
			"wait": func(t *rapid.T) {
				m.now += bucket.Instant(rapid.OneOf(rapid.Int64Range(0, 10), rapid.Int64Range(0, int64(5*time.Second)),
					rapid.Int64Range(0, int64(2*time.Hour))).Draw(t, "ns"))
			},
			"read an older clock": func(t *rapid.T) {
				m.now -= min(m.now, bucket.Instant(rapid.Int64Range(0, 1e6).Draw(t, "ns")))
			},
			"take":  func(t *rapid.T) { m.take(t, []*bucket.Request{m.request(t)}, false) },
			"take ": func(t *rapid.T) { m.take(t, []*bucket.Request{m.request(t)}, false) },
			"hold":  func(t *rapid.T) { m.take(t, []*bucket.Request{m.request(t)}, true) },
			"take all": func(t *rapid.T) {
				var requests []*bucket.Request
				for range rapid.IntRange(1, 6).Draw(t, "requests") {
					requests = append(requests, m.request(t))
				}
				m.take(t, requests, rapid.Bool().Draw(t, "hold"))
			},
			"refund":  m.refund,
			"refund ": m.refund,
			"reset": func(t *rapid.T) {
				key := rapid.SampledFrom(m.keys).Draw(t, "key")
				if err := m.stores[m.holder[partOf(key)]].Reset(partOf(key), key); err != nil {
					t.Fatal(err)
				}
				for at, b := range m.ref.buckets {
					if ownerOf(at) == key {
						m.ref.buckets[at] = m.ref.newBucket(b.limit)
					}
				}
				m.forget(key)
			},
			"sweep": func(t *rapid.T) {
				for i, s := range m.stores {
					s.Sweep(m.timeAt(i), rapid.IntRange(1, machineParts).Draw(t, "partitions"))
				}
				m.sweptAt = max(m.sweptAt, m.now)
				m.dropSwept()
			},
			"charge":       m.charge,
			"changes":      m.changes,
			"lose":         m.losePartition,
			"freeze, hold": m.freezeAndHold,
			"move":         m.move,
			"copy": func(t *rapid.T) {
				part := rapid.IntRange(0, machineParts-1).Draw(t, "part")
				states := slices.DeleteFunc(m.checkExport(t, part), func(s State) bool { return s.Debt == 0 })
				m.copies = append(m.copies, machineCopy{part, states})
			},
			"merge": func(t *rapid.T) {
				if len(m.copies) > 0 {
					c := rapid.SampledFrom(m.copies).Draw(t, "copy")
					m.importStates(t, c.part, c.states, false)
				}
			},
			"wrong": m.sendInvalid,
		})
	})
}
