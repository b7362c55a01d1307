package api

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/transport"
)

// A check is one check of a caller's request.
type check struct {
	req  bucket.Request
	name string // name of the limit; if it is empty the key is used
	text string // the limit as text
}

// label returns the name of c's limit, or c's key if the limit has no name.
func (c *check) label() string {
	if c.name != "" {
		return c.name
	}
	return c.req.Key
}

// A place is the index of the check that an error is about.
type place int

// single is the place of the check in a request that has no array of checks.
const single place = -1

// fieldName returns the name of a field of the check at p for use in errors. If field is "", it returns the name of the check
// itself.
func (p place) fieldName(field string) string {
	switch {
	case p == single:
		return field
	case field == "":
		return "checks[" + strconv.Itoa(int(p)) + "]"
	}
	return "checks[" + strconv.Itoa(int(p)) + "]." + field
}

// missingKey returns the error for a check without a key.
func missingKey(at place) error {
	return fmt.Errorf("%w: %s is missing; expected 1 to %d bytes that identify the caller or resource", bucket.ErrKey, at.fieldName("key"), bucket.MaxKey)
}

// validKey returns an error if key is not a valid key.
func validKey(at place, key string) error {
	switch {
	case key == "":
		return fmt.Errorf("%w: %s is empty; expected 1 to %d bytes that identify the caller or resource", bucket.ErrKey, at.fieldName("key"), bucket.MaxKey)
	case len(key) > bucket.MaxKey:
		return fmt.Errorf("%w: %s has %d bytes; expected 1 to %d", bucket.ErrKey, at.fieldName("key"), len(key), bucket.MaxKey)
	case !utf8.ValidString(key):
		return fmt.Errorf("%w: %s is not valid UTF-8; encode binary data, for example as base64", bucket.ErrKey, at.fieldName("key"))
	}
	return nil
}

// validCost returns an error if cost is out of range.
func validCost(at place, cost int64) error {
	if cost < 0 || cost > bucket.MaxQuota {
		return fmt.Errorf("%w: %s is %d; expected an integer from 0 (consumes nothing) to %d", bucket.ErrCost, at.fieldName("cost"), cost, int64(bucket.MaxQuota))
	}
	return nil
}

// validBurst returns an error if cost exceeds the burst of l.
func validBurst(at place, cost int64, l limitText) error {
	if cost > l.limit.Burst && l.limit.Window != bucket.DenyAll {
		return fmt.Errorf("%w: %s is %d; expected at most %d, the burst of limit %q", bucket.ErrCost, at.fieldName("cost"), cost, l.limit.Burst, l.text)
	}
	return nil
}

// validID returns an error if id is too long for a request ID.
func validID(at place, id string) error {
	if len(id) > bucket.MaxID {
		return fmt.Errorf("%w: %s has %d bytes; expected at most %d", bucket.ErrID, at.fieldName("id"), len(id), bucket.MaxID)
	}
	return nil
}

// validTTL returns an error if ms, the TTL of a reservation in milliseconds, is out of range.
func validTTL(at place, ms int64) error {
	if most := bucket.MaxReserve.Milliseconds(); ms < 1 || ms > most {
		return fmt.Errorf("%w: %s is %d; expected 1 to %d milliseconds", bucket.ErrReserve, at.fieldName("ttl_ms"), ms, most)
	}
	return nil
}

// validReserve returns an error if the reservation that r asks for is not valid. text is r's limit.
func validReserve(at place, r *bucket.Request, text string) error {
	switch {
	case r.Reserve < 0 || r.Reserve > bucket.MaxReserve:
		return fmt.Errorf("%w: %s is %d; expected 0 to %d", bucket.ErrReserve, at.fieldName("reserve_ns"), int64(r.Reserve), int64(bucket.MaxReserve))
	case r.Reserve == 0 && r.Cost > 0 && r.Limit.Window == bucket.Concurrency:
		return fmt.Errorf("%w: %s is missing; limit %q requires a maximum time to hold its slots", bucket.ErrReserve, at.fieldName("ttl_ms")+" (reserve_ns in gRPC)", text)
	case r.Reserve > 0 && r.ID == "":
		return fmt.Errorf("%w: %s is missing; expected 1 to %d bytes that identify the reservation", bucket.ErrReserve, at.fieldName("id"), bucket.MaxID)
	case r.Reserve > 0 && r.Limit.Queue > 0:
		return fmt.Errorf("%w: %s is %q; expected a limit without a queue", bucket.ErrReserve, at.fieldName("limit"), text)
	}
	return nil
}

// validName returns an error if the name of a limit is too long.
func validName(at place, name string) error {
	if len(name) > MaxName {
		return fmt.Errorf("%w: %s has %d bytes; expected at most %d", transport.ErrRequest, at.fieldName("name"), len(name), MaxName)
	}
	return nil
}

// validCount returns an error if n, the number of checks in a request, is out of range.
func validCount(n int) error {
	switch {
	case n == 0:
		return fmt.Errorf("%w: checks is empty; expected 1 to %d checks", transport.ErrRequest, MaxChecks)
	case n > MaxChecks:
		return tooMany()
	}
	return nil
}

// tooMany returns the error for a request with more than MaxChecks checks.
func tooMany() error {
	return fmt.Errorf("%w: checks has more than %d entries; send checks that need not be atomic in separate requests", transport.ErrRequest, MaxChecks)
}

// unknownField returns the error for a field that the API does not have. It suggests the field that may have been
// meant.
func unknownField(at place, name string, known []string) error {
	return fmt.Errorf("%w: unknown field %q; %s", transport.ErrRequest, at.fieldName(clipText(name)), suggestWord(name, known))
}

// unknownWord returns the error for a value that field does not accept. It suggests the value that may have been
// meant.
func unknownWord(at place, field, value string, known []string) error {
	return fmt.Errorf("%w: %s is %q; %s", transport.ErrRequest, at.fieldName(field), clipText(value), suggestWord(value, known))
}

// suggestWord returns the end of an error about an unknown word: the list of known words, and a suggestion if one of them is
// similar.
func suggestWord(word string, known []string) string {
	want := "expected " + strings.Join(known[:len(known)-1], ", ")
	if len(known) > 1 {
		want += " or "
	}
	want += known[len(known)-1]
	if near := nearest.To(word, known, 2); near != "" {
		return fmt.Sprintf("did you mean %q? %s", near, want)
	}
	return want
}

// clipText shortens text that a caller sent, for use in an error.
func clipText(s string) string {
	const most = 64
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}
