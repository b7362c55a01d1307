package api

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/internal/failure"
)

// A check is one check of a caller's request.
type check struct {
	req  bucket.Request
	name string // limit name; defaults to the key
	text string // the limit as text
}

func (c *check) label() string {
	if c.name != "" {
		return c.name
	}
	return c.req.Key
}

// A checkIndex identifies the check that an error refers to.
type checkIndex int

// single is the checkIndex in a request without an array of checks.
const single checkIndex = -1

// fieldName returns a field's path for error messages, or the check's path if field is empty.
func (p checkIndex) fieldName(field string) string {
	switch {
	case p == single:
		return field
	case field == "":
		return "checks[" + strconv.Itoa(int(p)) + "]"
	}
	return "checks[" + strconv.Itoa(int(p)) + "]." + field
}

func missingKey(at checkIndex) error {
	return fmt.Errorf("%w: %s is missing; expected 1 to %d bytes that identify the caller or resource",
		bucket.ErrKey, at.fieldName("key"), bucket.MaxKey)
}

func validKey(at checkIndex, key string) error {
	switch {
	case key == "":
		return fmt.Errorf("%w: %s is empty; expected 1 to %d bytes that identify the caller or resource",
			bucket.ErrKey, at.fieldName("key"), bucket.MaxKey)
	case len(key) > bucket.MaxKey:
		return fmt.Errorf("%w: %s has %d bytes; expected 1 to %d", bucket.ErrKey, at.fieldName("key"), len(key), bucket.MaxKey)
	case !utf8.ValidString(key):
		return fmt.Errorf("%w: %s is not valid UTF-8; encode binary data, for example as base64", bucket.ErrKey, at.fieldName("key"))
	}
	return nil
}

func validCost(at checkIndex, cost int64) error {
	if cost < 0 || cost > bucket.MaxQuota {
		return fmt.Errorf("%w: %s is %d; expected an integer from 0 (consumes nothing) to %d",
			bucket.ErrCost, at.fieldName("cost"), cost, int64(bucket.MaxQuota))
	}
	return nil
}

func validBurst(at checkIndex, cost int64, l limitText) error {
	if cost > l.limit.Burst && l.limit.Window != bucket.DenyAll {
		return fmt.Errorf("%w: %s is %d; expected at most %d, the burst of limit %q",
			bucket.ErrCost, at.fieldName("cost"), cost, l.limit.Burst, l.text)
	}
	return nil
}

func validID(at checkIndex, id string) error {
	if len(id) > bucket.MaxID {
		return fmt.Errorf("%w: %s has %d bytes; expected at most %d", bucket.ErrID, at.fieldName("id"), len(id), bucket.MaxID)
	}
	return nil
}

func validTTL(at checkIndex, ms int64) error {
	if most := bucket.MaxReserve.Milliseconds(); ms < 1 || ms > most {
		return fmt.Errorf("%w: %s is %d; expected 1 to %d milliseconds", bucket.ErrReserve, at.fieldName("ttl_ms"), ms, most)
	}
	return nil
}

// validReserve validates r's reservation. text is r's limit.
func validReserve(at checkIndex, r *bucket.Request, text string) error {
	switch {
	case r.Reserve < 0 || r.Reserve > bucket.MaxReserve:
		return fmt.Errorf("%w: %s is %d; expected 0 to %d",
			bucket.ErrReserve, at.fieldName("reserve_ns"), int64(r.Reserve), int64(bucket.MaxReserve))
	case r.Reserve == 0 && r.Cost > 0 && r.Limit.Window == bucket.Concurrency:
		return fmt.Errorf("%w: %s is missing; limit %q requires a maximum time to hold its slots",
			bucket.ErrReserve, at.fieldName("ttl_ms")+" (reserve_ns in gRPC)", text)
	case r.Reserve > 0 && r.ID == "":
		return fmt.Errorf("%w: %s is missing; expected 1 to %d bytes that identify the reservation",
			bucket.ErrReserve, at.fieldName("id"), bucket.MaxID)
	case r.Reserve > 0 && r.Limit.Queue > 0:
		return fmt.Errorf("%w: %s is %q; expected a limit without a queue", bucket.ErrReserve, at.fieldName("limit"), text)
	}
	return nil
}

func validName(at checkIndex, name string) error {
	if len(name) > maxName {
		return fmt.Errorf("%w: %s has %d bytes; expected at most %d", failure.ErrRequest, at.fieldName("name"), len(name), maxName)
	}
	return nil
}

func validCount(n int) error {
	switch {
	case n == 0:
		return fmt.Errorf("%w: checks is empty; expected 1 to %d checks", failure.ErrRequest, MaxChecks)
	case n > MaxChecks:
		return tooManyChecks()
	}
	return nil
}

func tooManyChecks() error {
	return fmt.Errorf("%w: checks has more than %d entries; send checks that need not be atomic in separate requests",
		failure.ErrRequest, MaxChecks)
}

func unknownField(at checkIndex, name string, known []string) error {
	return fmt.Errorf("%w: unknown field %q; %s", failure.ErrRequest, at.fieldName(clipText(name)), suggestWord(name, known))
}

func unknownEnumValue(at checkIndex, field, value string, known []string) error {
	return fmt.Errorf("%w: %s is %q; %s", failure.ErrRequest, at.fieldName(field), clipText(value), suggestWord(value, known))
}

// suggestWord lists the known words and suggests the closest match.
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

// clipText truncates caller input for error messages.
func clipText(s string) string {
	const most = 64
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}
