package bench

import (
	"math/rand/v2"
	"strconv"
)

// A keySpace defines the keys that a bench uses, and how frequent each one is.
type keySpace struct {
	number int
	dist   string
	prefix string
	seed   int
}

// zipfS is the exponent of the Zipf distribution: the frequency of the key of rank k is proportional to (1+k)^-zipfS.
const zipfS = 1.1

// hotOf sets the share of the hot key: only one request in hotOf is for another key.
const hotOf = 10

// A keyPicker picks the keys of one caller.
type keyPicker struct {
	space keySpace
	rand  *rand.Rand
	zipf  *rand.Zipf
}

// picker returns the picker of the worker with the given number. Pickers with equal numbers pick the same keys.
func (s keySpace) picker(caller int) *keyPicker {
	r := rand.New(rand.NewPCG(uint64(s.seed), uint64(caller)))
	return &keyPicker{space: s, rand: r, zipf: rand.NewZipf(r, zipfS, 1, uint64(s.number-1))}
}

// index picks a key and returns its number.
func (p *keyPicker) index() int {
	n := p.space.number
	switch {
	case p.space.dist == "zipf":
		return int(p.zipf.Uint64())
	case p.space.dist == "hot" && (n == 1 || p.rand.IntN(hotOf) > 0):
		return 0
	case p.space.dist == "hot":
		return 1 + p.rand.IntN(n-1)
	}
	return p.rand.IntN(n)
}

// pick fills keys with keys that all differ.
func (p *keyPicker) pick(keys []string) {
	if len(keys) == 1 {
		keys[0] = p.key(p.index())
		return
	}
	// Pick one key, and take the ones that follow it. A request must not have a key twice. Picking each key at random
	// until all differ would take forever if a request has nearly all keys.
	first := p.index()
	for i := range keys {
		keys[i] = p.key((first + i) % p.space.number)
	}
}

// key returns the key with the given number.
func (p *keyPicker) key(index int) string {
	b := make([]byte, 0, len(p.space.prefix)+10)
	b = append(b, p.space.prefix...)
	return string(strconv.AppendInt(b, int64(index), 10))
}
