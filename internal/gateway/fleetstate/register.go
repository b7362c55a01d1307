package fleetstate

import (
	"context"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A register is a best-effort shared number, stored as a bucket's consumed tokens. Each generation,
// a fixed 30-minute period, has its own bucket, which expires when the next generation ends. The
// payer key is a per-caller quota that bounds new registers.

// A register's bucket holds version, checksum and value, from high bits to low. The version makes
// every write an increase. The checksum detects most writes based on a stale read, as after a
// failover.
const (
	RegisterBits = 40 // size of a register's value

	checksumBits = 7
	versionShift = RegisterBits + checksumBits
)

// A Register is like a Hint, but its value can also fall. It accepts about 700 writes in 30
// minutes, and ignores the rest.
type Register struct {
	Value   int64
	IsKnown bool

	key                string
	generation, stored int64 // the newest generation when read, and its content
}

func withChecksum(value int64) int64 {
	const odd = 0x1e3779b97f4a7c15
	mixed := value * odd
	mixed = (mixed ^ mixed>>32) * odd
	return (mixed>>(64-checksumBits)&(1<<checksumBits-1))<<RegisterBits | value
}

// ReadRegister returns the register with the given key. ok is false if a holder does not respond.
func ReadRegister(ctx context.Context, l Limiter, now time.Time, key string) (r Register, ok bool) {
	r = Register{key: key, generation: now.UnixNano() / int64(hintGeneration)}
	ds, err := l.CheckAll(ctx,
		[]bucket.Request{hintRequest(key, r.generation-1, bucket.MaxQuota, 0), hintRequest(key, r.generation, bucket.MaxQuota, 0)})
	if err != nil || !isDecided(ds) {
		return Register{}, false
	}
	for i := range ds {
		r.stored = bucket.MaxQuota - ds[i].Remaining
		if value := r.stored % (1 << RegisterBits); r.stored > 0 && withChecksum(value) == r.stored%(1<<versionShift) {
			r.Value, r.IsKnown = value, true
		}
	}
	return r, true
}

// Version returns the number of writes in the current generation.
func (r Register) Version() int64 { return r.stored >> versionShift }

// Write replaces the value that was read; the first concurrent write wins. Each payer key may add
// maxAdded registers in 30 minutes.
func (r Register) Write(ctx context.Context, l Limiter, value int64, payer string, maxAdded int64) {
	next := (r.Version()+1)<<versionShift | withChecksum(value)
	if next > bucket.MaxQuota || r.stored > 0 && r.IsKnown && value == r.Value {
		return
	}
	rs := []bucket.Request{hintRequest(r.key, r.generation, bucket.MaxQuota, next-r.stored)}
	rs[0].ID = strconv.FormatInt(r.stored, 10)
	if r.stored == 0 {
		rs = append(rs, hintRequest(payer, r.generation, maxAdded, 1))
	}
	_, _ = l.CheckAll(ctx, rs) // best effort
}
