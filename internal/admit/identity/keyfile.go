package identity

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/policy"
)

const (
	maxKeyFile   = 256 << 20 // bytes; about 2 million keys
	maxYAMLInput = 16 << 20  // bytes per YAML library call
	maxKeyEntry  = 1 << 20   // bytes
	maxKeyLine   = 4 << 10   // bytes, for the YAML library
	maxKeyDepth  = 1000      // nested brackets, including quoted ones
	maxErrors    = 20        // per file
)

// errBlank reports a key file without entries: the last was deleted, or the file is being rewritten.
var errBlank = errors.New("the key file is blank")

// An expiry is a Unix time in seconds, or 0 for never. It is small because files may have millions of keys.
type expiry uint32

// parseExpiry parses RFC 3339, or a date as its last second in UTC. Times after 2105 may mean never.
func parseExpiry(s string) (_ expiry, ok bool) {
	if len(s) == len(time.DateOnly) {
		s += "T23:59:59Z"
	}
	t, err := time.Parse(time.RFC3339, s)
	if err != nil || t.Unix() > math.MaxUint32 {
		return 0, err == nil
	}
	return expiry(max(t.Unix(), 1)), true
}

func (e expiry) time() time.Time {
	if e == 0 {
		return time.Time{}
	}
	return time.Unix(int64(e), 0)
}

type keyFileParser struct {
	path     string
	previous keyRing // whose callers are reused
	ring     keyRing
	hasList  bool // even an empty one
	stopped  bool // keys and errors may be missing
	errs     []error

	lineOffset int                          // of the text passed to the YAML library
	names      map[string]string            // interned tiers and organizations
	shared     map[string]map[string]string // interned attributes, by their encoded text
	scratch    []byte                       // buffer for that text
}

// parseKeys parses a list, bare or under "keys", of {sha256: HEX, id: ID, tier: TIER, org: ORG,
// attributes: {NAME: VALUE}, expires: DATE}. Only sha256 and id are required. A bare list results
// from appending "noria config hash-key" output to an empty file. Errors have positions but never
// sha256 values, which might be plaintext keys. Unchanged callers are reused from before, which may
// be nil.
//
// It parses entry by entry where possible (see keyList), because the YAML library needs about 90
// times its input in memory.
func parseKeys(path string, text []byte, before keyRing) (keyRing, error) {
	if bytes.IndexByte(text, 0) >= 0 { // YAML forbids NUL, but the library does not
		return nil, fmt.Errorf("%s: invalid encoding: save the file as UTF-8", path)
	}
	list, ok := splitList(text)
	if ok {
		f := newKeyFileParser(path, text, before)
		f.readEntries(&list)
		if ring, err := f.result(); err == nil || len(text) > maxKeyEntry {
			return ring, err
		}
		// Retry small files whole: the library accepts some invalid YAML, such as a quote closed in
		// the next entry.
	}
	f := newKeyFileParser(path, text, before)
	f.parseYAML(text, 0)
	if at := closedList.FindIndex(text[:min(len(text), maxKeyEntry)]); at != nil && len(f.errs) > 0 {
		return nil, fmt.Errorf("%s:%d: entries follow [], which is a complete list; delete the []",
			path, 1+bytes.Count(text[:at[0]], []byte("\n")))
	}
	return f.result()
}

// closedList matches an empty list to which an entry was appended.
var closedList = regexp.MustCompile(`(?m)^(keys: *)?\[ *\](\s|#.*)*- `)

func newKeyFileParser(path string, text []byte, before keyRing) *keyFileParser {
	count := min(bytes.Count(text, []byte("sha256")), len(text)/(2*sha256.Size))
	return &keyFileParser{
		path: path, previous: before, ring: make(keyRing, count), names: map[string]string{}, shared: map[string]map[string]string{},
	}
}

func (f *keyFileParser) result() (keyRing, error) {
	if !f.hasList && len(f.errs) == 0 {
		return nil, errBlank
	}
	if more := len(f.errs) - maxErrors; more > 0 {
		last := fmt.Errorf("%s: and %d more", f.path, more)
		if f.stopped {
			last = fmt.Errorf("%s: and more", f.path)
		}
		f.errs = append(f.errs[:maxErrors], last)
	}
	if err := errors.Join(f.errs...); err != nil {
		return nil, err
	}
	return f.ring, nil
}

// readEntries stops at invalid YAML or after too many errors.
func (f *keyFileParser) readEntries(l *keyList) {
	f.parseYAML(l.head, 0)
	if len(f.errs) > 0 {
		return
	}
	f.hasList = true
	var k plainKey
	for line, entry := range l.all() {
		if k.read(entry) && f.addPlain(&k, line) {
			continue
		}
		for at := len(entry); len(entry) > maxKeyEntry && isCommentLine(entry[at:]); at = bytes.LastIndexByte(entry[:at-1], '\n') + 1 {
			entry = entry[:at]
		}
		if len(entry) > maxKeyEntry {
			f.stopWith(fmt.Errorf("%s:%d: the entry that starts here exceeds %d bytes; align the dashes of all entries in one column",
				f.path, line, maxKeyEntry))
			return
		}
		f.parseYAML(slices.Concat(l.name, entry), line-1-bytes.Count(l.name, []byte("\n")))
		if f.stopped || len(f.errs) > maxErrors {
			f.stopped = true
			return
		}
	}
}

// addPlain returns false if k is invalid.
func (f *keyFileParser) addPlain(k *plainKey, line int) bool {
	var digest [sha256.Size]byte
	if len(k.sha256) != hex.EncodedLen(len(digest)) {
		return false
	}
	if _, err := hex.Decode(digest[:], k.sha256); err != nil {
		return false
	}
	if _, twice := f.ring[digest]; twice {
		return false
	}
	var expires expiry
	if k.expires != nil {
		var ok bool
		if expires, ok = parseExpiry(string(k.expires)); !ok {
			return false
		}
	}
	c := f.previous[digest].caller
	if c == nil || !k.matches(c) {
		c = &policy.Caller{ID: string(k.id), Tier: f.intern(k.tier), Org: f.intern(k.org), Attributes: f.attributesOf(k)}
	}
	f.ring[digest] = keyOwner{c, int32(line), expires}
	return true
}

func (f *keyFileParser) intern(s []byte) string {
	if known, ok := f.names[string(s)]; ok {
		return known
	}
	name := string(s)
	f.names[name] = name
	return name
}

// attributesOf shares one map among keys with identical attribute lists.
func (f *keyFileParser) attributesOf(k *plainKey) map[string]string {
	if len(k.attributes) == 0 {
		return nil
	}
	f.scratch = f.scratch[:0]
	for _, a := range k.attributes {
		f.scratch = append(append(append(append(f.scratch, a.name...), 0), a.value...), 0)
	}
	all, ok := f.shared[string(f.scratch)]
	if !ok {
		all = make(map[string]string, len(k.attributes))
		for _, a := range k.attributes {
			all[f.intern(a.name)] = f.intern(a.value)
		}
		f.shared[string(f.scratch)] = all
	}
	return all
}
