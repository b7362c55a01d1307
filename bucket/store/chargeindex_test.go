package store

import (
	"maps"
	"testing"

	"pgregory.net/rapid"
)

// The index behaves like a map, even if hashes collide, and its chains stay short as it grows.
func TestChargeIndexMatchesMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var index chargeIndex
		model := map[shardKey]*keyCharges{}
		for range rapid.IntRange(0, 100).Draw(t, "steps") {
			key := shardKey{rapid.Uint32Range(0, 1).Draw(t, "partition"), string(rapid.RuneFrom([]rune("abcdefghijklmnop")).Draw(t, "key"))}
			hash := uint64(key.key[0] / 2)
			k := index.find(hash, key)
			switch {
			case k != model[key]:
				t.Fatalf("found %p for %v, want %p", k, key, model[key])
			case k == nil:
				model[key] = &keyCharges{hash: hash, key: key}
				index.add(model[key])
			default:
				index.remove(k)
				delete(model, key)
			}
			listed := map[shardKey]*keyCharges{}
			for k := range index.all {
				listed[k.key] = k
			}
			if !maps.Equal(listed, model) || index.count != len(model) || len(index.chains) < len(model) {
				t.Fatalf("the index lists %d keys and counts %d in %d chains, want %d", len(listed), index.count, len(index.chains), len(model))
			}
		}
	})
}
