package protocol

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/noriahq/noria/cluster/internal/varint"
)

// This file encodes the fields that follow the fixed layout of a ledger message, a scheduler
// message or gossip metadata. The package comment explains how to add a field.
//
// A field is its number and the length of its value, both as unsigned varints, and then the value.

var errTruncated = errors.New("a tagged field is truncated")

// AppendTagged appends a field to b.
func AppendTagged(b []byte, number uint64, value []byte) []byte {
	b = binary.AppendUvarint(b, number)
	b = binary.AppendUvarint(b, uint64(len(value)))
	return append(b, value...)
}

// ReadTagged passes each field in b to read, with a value that aliases b. A nil read knows no fields.
// The error for an unknown required field wraps ErrRequiredField.
func ReadTagged(b []byte, read func(number uint64, value []byte) (isKnown bool)) error {
	for r := (varint.Reader[[]byte]{Rest: b}); len(r.Rest) > 0; {
		number, value := r.Uint(), r.Prefixed()
		if r.Failed {
			return errTruncated
		}
		isKnown := read != nil && read(number, slices.Clip(value))
		if !isKnown && number >= FirstRequiredField {
			return fmt.Errorf("field %d: %w", number, ErrRequiredField)
		}
	}
	return nil
}
