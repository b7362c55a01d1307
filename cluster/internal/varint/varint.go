// Package varint reads the varints and length-prefixed values of the engine's fixed layouts.
package varint

import "encoding/binary"

// A Reader consumes its input from the front. After a failure, it has no input left, and all reads
// return zeros, so callers check Failed once at the end. Results alias the input.
type Reader[T string | []byte] struct {
	Rest   T // the unread input
	Failed bool
}

// Fail marks the input as invalid.
func (r *Reader[T]) Fail() { r.Rest, r.Failed = r.Rest[:0], true }

// Uint reads an unsigned varint.
func (r *Reader[T]) Uint() uint64 {
	v, size := binary.Uvarint([]byte(r.Rest[:min(len(r.Rest), binary.MaxVarintLen64)]))
	if size <= 0 {
		r.Fail()
		return 0
	}
	r.Rest = r.Rest[size:]
	return v
}

// Int reads a signed varint.
func (r *Reader[T]) Int() int64 {
	v := r.Uint()
	return int64(v>>1) ^ -int64(v&1)
}

// UpTo reads an unsigned varint, and fails if it exceeds most.
func (r *Reader[T]) UpTo(most uint64) uint64 {
	v := r.Uint()
	if v > most {
		r.Fail()
		return 0
	}
	return v
}

// Fixed reads a big-endian number of size bytes, at most 8.
func (r *Reader[T]) Fixed(size uint64) (v uint64) {
	for _, b := range []byte(r.Next(size)) {
		v = v<<8 | uint64(b)
	}
	return v
}

// Prefixed reads a length, and that many bytes.
func (r *Reader[T]) Prefixed() T { return r.Next(r.Uint()) }

// Next reads size bytes.
func (r *Reader[T]) Next(size uint64) T {
	if size > uint64(len(r.Rest)) {
		r.Fail()
		return r.Rest
	}
	value := r.Rest[:size]
	r.Rest = r.Rest[size:]
	return value
}
