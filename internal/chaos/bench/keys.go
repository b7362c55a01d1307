package bench

import (
	"math/rand/v2"
	"strconv"
)

// A keySpace defines the keys and their distribution.
type keySpace struct {
	size   int
	dist   string
	prefix string
	seed   int
}

// The frequency of the key of rank k is proportional to (1+k)^-zipfS.
const zipfS = 1.1

// One request in coldOneIn misses the hot key.
const coldOneIn = 10

type keyPicker struct {
	space keySpace
	rand  *rand.Rand
	zipf  *rand.Zipf
}

// picker returns a worker's deterministic picker.
func (s keySpace) picker(caller int) *keyPicker {
	r := rand.New(rand.NewPCG(uint64(s.seed), uint64(caller)))
	return &keyPicker{space: s, rand: r, zipf: rand.NewZipf(r, zipfS, 1, uint64(s.size-1))}
}

func (p *keyPicker) index() int {
	n := p.space.size
	switch {
	case p.space.dist == "zipf":
		return int(p.zipf.Uint64())
	case p.space.dist == "hot" && (n == 1 || p.rand.IntN(coldOneIn) > 0):
		return 0
	case p.space.dist == "hot":
		return 1 + p.rand.IntN(n-1)
	}
	return p.rand.IntN(n)
}

// pick fills keys with distinct keys.
func (p *keyPicker) pick(keys []string) {
	if len(keys) == 1 {
		keys[0] = p.key(p.index())
		return
	}
	// Use consecutive keys: rejection sampling is too slow if a request has nearly all keys.
	first := p.index()
	for i := range keys {
		keys[i] = p.key((first + i) % p.space.size)
	}
}

func (p *keyPicker) key(index int) string {
	b := make([]byte, 0, len(p.space.prefix)+10)
	b = append(b, p.space.prefix...)
	return string(strconv.AppendInt(b, int64(index), 10))
}
