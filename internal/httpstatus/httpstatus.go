// Package httpstatus provides sets of HTTP status codes, for limits that count requests by their response.
package httpstatus

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// The range of status codes.
const (
	Min = 100
	Max = 599
)

const classSize = 100

// ErrInvalid is wrapped by the errors of Parse.
var ErrInvalid = errors.New("expected a status code from 100 to 599, such as 401, or a class such as 2xx")

// A Set is a set of status codes. The zero value is empty. Sets with the same codes are equal under ==.
type Set struct {
	bits [(Max-Min)/64 + 1]uint64
}

// Parse returns the set of the given items. Each is a status code such as "401", or a class such as
// "2xx". Items may overlap. An error wraps ErrInvalid.
func Parse(items ...string) (Set, error) {
	var s Set
	for _, item := range items {
		digits, size := item, 1
		if class, isClass := strings.CutSuffix(strings.ToLower(item), "xx"); isClass {
			digits, size = class+"00", classSize
		}
		first, err := strconv.Atoi(digits)
		if err != nil || len(digits) != 3 || first < Min || first > Max {
			return Set{}, fmt.Errorf("invalid status %.20q: %w", item, ErrInvalid)
		}
		for i := first - Min; i < first-Min+size; i++ {
			s.bits[i/64] |= 1 << (i % 64)
		}
	}
	return s, nil
}

// Has reports whether s contains status. It is false for any number outside Min to Max.
func (s Set) Has(status int) bool {
	i := status - Min
	return status >= Min && status <= Max && s.bits[i/64]&(1<<(i%64)) != 0
}

// IsZero reports whether s is empty.
func (s Set) IsZero() bool { return s == Set{} }

// Intersect returns the codes that are in both s and other.
func (s Set) Intersect(other Set) Set {
	var both Set
	for i := range both.bits {
		both.bits[i] = s.bits[i] & other.bits[i]
	}
	return both
}

// String lists s in ascending order, with complete classes abbreviated: "2xx, 401, 403". It is "" for the empty set.
func (s Set) String() string {
	if s.IsZero() {
		return ""
	}
	var items []string
	for first := Min; first <= Max; first += classSize {
		before := len(items)
		for status := first; status < first+classSize; status++ {
			if s.Has(status) {
				items = append(items, strconv.Itoa(status))
			}
		}
		if len(items)-before == classSize {
			items = append(items[:before], strconv.Itoa(first/classSize)+"xx")
		}
	}
	return strings.Join(items, ", ")
}
