package core

import (
	"fmt"
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A reader decodes a message. After the first error it returns zeros.
type reader struct {
	all    string // decoded strings alias it to avoid allocations
	at     int    // read offset
	err    error
	limits []bucket.Limit

	parcels *arena[Parcel]
	changes *arena[store.Change]
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrMessage, fmt.Sprintf(format, args...))
	}
	r.at = len(r.all)
}

func (r *reader) left() int { return len(r.all) - r.at }

func (r *reader) finish() error {
	if r.err == nil && r.left() > 0 {
		r.fail("%d bytes too many", r.left())
	}
	return r.err
}

func (r *reader) byte() byte {
	if r.left() == 0 {
		r.fail("it ends too early")
		return 0
	}
	r.at++
	return r.all[r.at-1]
}

// skipByte skips the next byte if it is b, and reports whether it was.
func (r *reader) skipByte(b byte) bool {
	if r.left() == 0 || r.all[r.at] != b {
		return false
	}
	r.at++
	return true
}

func (r *reader) bool() bool { return r.byte() == 1 }

// uint is binary.Uvarint for a string.
func (r *reader) uint() (v uint64) {
	for at, shift := r.at, uint(0); at < len(r.all); at, shift = at+1, shift+7 {
		c := r.all[at]
		if shift == 63 && c > 1 {
			r.fail("a number has more than 64 bits")
			return 0
		}
		v |= uint64(c&0x7f) << (shift & 63)
		if c < 0x80 {
			r.at = at + 1
			return v
		}
	}
	r.fail("it ends too early")
	return 0
}

func (r *reader) int() int64 {
	v := r.uint()
	return int64(v>>1) ^ -int64(v&1)
}

func (r *reader) uintUpTo(most uint64) int {
	v := r.uint()
	if v > most {
		r.fail("%d is more than %d", v, most)
		return 0
	}
	return int(v)
}

func (r *reader) text(most int) string { return r.textOfLength(r.uint(), most) }

func (r *reader) textOfLength(length uint64, most int) string {
	if length > uint64(most) {
		r.fail("%d is more than %d", length, most)
		return ""
	}
	n := int(length)
	if n > r.left() {
		r.fail("it ends too early")
		return ""
	}
	r.at += n
	return r.all[r.at-n : r.at]
}

func (r *reader) term() Term {
	v := r.uint()
	if v > maxTerm {
		r.fail("term %d is more than %d", v, uint64(maxTerm))
		return 0
	}
	return Term(v)
}

// maxTerm lasts over a century and fits in a route.
const maxTerm = copies.Final

func (t Term) next() Term { return min(t+1, maxTerm) }

// count decodes a list length. To bound allocation, it rejects lists that cannot fit in the message.
func (r *reader) count(minEntryBytes int) int {
	n := r.uint()
	if n > uint64(r.left()/minEntryBytes) {
		r.fail("a list of %d entries in %d bytes", n, r.left())
		return 0
	}
	return int(n)
}

func readList[T any](r *reader, minEntryBytes int, read func(*T)) []T {
	n := r.count(minEntryBytes)
	if n == 0 {
		return nil
	}
	of := make([]T, n)
	for i := range of {
		read(&of[i])
	}
	return of
}

func (r *reader) partition(last ring.Partition) ring.Partition {
	p := int64(last) + r.int()
	if p < 0 || p > math.MaxUint16 {
		r.fail("partition %d is out of range", p)
		return 0
	}
	return ring.Partition(p)
}

func (r *reader) partitions() []ring.Partition {
	last := ring.Partition(0)
	return readList(r, 1, func(p *ring.Partition) {
		*p = r.partition(last)
		last = *p
	})
}

// maxAbsentMillis caps Incarnation.For at a year.
const maxAbsentMillis = 366 * 24 * 3600 * 1000

func (r *reader) incarnations() []Incarnation {
	return readList(r, 3, func(inc *Incarnation) {
		inc.ID, inc.Boot = ring.Member(r.text(ring.MaxMember)), r.uint()
		inc.For = time.Duration(min(r.uint(), maxAbsentMillis)) * time.Millisecond
	})
}

func (r *reader) partitionInfos() []PartitionInfo {
	last := ring.Partition(0)
	var names []ring.Member
	return readList(r, 5, func(p *PartitionInfo) {
		p.Partition = r.partition(last)
		last = p.Partition
		p.Status = Status(r.byte())
		p.Term, p.Copy = r.term(), r.term()
		number := r.uintUpTo(uint64(len(names)))
		if number == len(names) {
			names = append(names, ring.Member(r.text(ring.MaxMember)))
		}
		p.Holder = names[number]
		if p.Status >= statuses {
			r.fail("status %d is unknown", p.Status)
		}
	})
}

// maxChunks limits the chunks per partition.
const maxChunks = 1 << 16

// maxHolders bounds Reply.UpgradeHolders.
const maxHolders = 1 << 30

// maxZone exceeds any time zone name.
const maxZone = 255
