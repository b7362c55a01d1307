package server

import (
	"crypto/sha256"
	"encoding/binary"
	"sync"
)

// inForce has the hashes of a node's policy and of its rules for Envoy. It publishes both as one hash to all members,
// so that the command status can show nodes that differ in either.
type inForce struct {
	say func(hash uint64)

	mu            sync.Mutex
	policy, rules uint64 // 0 for none; guarded by mu
}

// usePolicy sets the hash of the node's policy, and publishes both.
func (f *inForce) usePolicy(hash uint64) { f.use(&f.policy, hash) }

// useRules sets the hash of the node's rules, and publishes both.
func (f *inForce) useRules(hash uint64) { f.use(&f.rules, hash) }

// use sets one of the hashes, and publishes both.
func (f *inForce) use(one *uint64, hash uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	*one = hash
	f.say(bothHashes(f.policy, f.rules))
}

// bothHashes combines the two hashes. Without rules, it returns the hash of the policy.
func bothHashes(policy, rules uint64) uint64 {
	if rules == 0 {
		return policy
	}
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, policy), rules))
	return binary.BigEndian.Uint64(sum[:]) | 1 // 0 means none
}
