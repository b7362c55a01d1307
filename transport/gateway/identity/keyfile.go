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

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

const (
	maxKeyFile  = 256 << 20 // bytes: some 2,000,000 keys
	maxKeyTree  = 16 << 20  // bytes that the YAML library parses at once; it takes some 90 times as much memory
	maxKeyEntry = 1 << 20   // bytes of an entry
	maxKeyLine  = 4 << 10   // bytes of a line that the library reads
	maxKeyDepth = 1000      // nested brackets, including quoted ones
	maxWrong    = 20        // errors reported for a file
)

// errBlank is returned for a key file with nothing but comments and the name of the list. Either its last entry was
// deleted, or a program has not written its entries yet.
var errBlank = errors.New("the key file is blank")

// An expiry is the end of a key in a file, in seconds since the Unix epoch, or 0 for never. It is small because a file may have
// millions of keys.
type expiry uint32

// parseExpiry parses a time in RFC 3339, or a date, which stands for its last second in UTC. A time after the year 2105 may
// count as never.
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

// time returns e as a time, or the zero time for never.
func (e expiry) time() time.Time {
	if e == 0 {
		return time.Time{}
	}
	return time.Unix(int64(e), 0)
}

// A keyFile is the state of reading a key file.
type keyFile struct {
	path    string
	before  keyRing // the file's previous keys, whose callers are reused
	ring    keyRing
	hasList bool // whether the file has a list of keys, which may be empty
	stopped bool // whether reading stopped early, so that keys and errors may be missing
	errs    []error

	skipped int                          // lines before the text that the YAML library parses
	names   map[string]string            // interned tiers and organizations
	shared  map[string]map[string]string // interned attributes, by their encoded text
	scratch []byte                       // buffer for that text
}

// parseKeys reads a key file, which came from path. The field "keys" has a list of entries of the form {sha256: HEX, id: ID,
// tier: TIER, org: ORG, attributes: {NAME: VALUE}, expires: DATE}. Only sha256 and id are required. The file may also be a bare list,
// which is the result of appending the output of "noria config hash-key" to an empty file. The error joins all errors with their
// lines and columns. It shows no value of sha256, because somebody may have put the key itself there.
//
// The argument before has the file's previous keys, or is nil. Callers that did not change are reused.
//
// parseKeys reads entry by entry, because the YAML library takes some 90 times as much memory as its input. It passes
// the whole file to the library if the file does not have the form of a keyList.
func parseKeys(path string, b []byte, before keyRing) (keyRing, error) {
	text := textfile.UTF8(b)
	list, ok := cutList(text)
	if ok {
		f := newKeyFile(path, text, before)
		f.readEntries(&list)
		if ring, err := f.result(); err == nil || len(text) > maxKeyEntry {
			return ring, err
		}
		// The library accepts some files that are not valid YAML, such as those with a quote that is closed in the next
		// entry. So a small file with errors is parsed again, as a whole.
	}
	f := newKeyFile(path, text, before)
	f.parseTree(text, 0)
	if at := closedList.FindIndex(text[:min(len(text), maxKeyEntry)]); at != nil && len(f.errs) > 0 {
		return nil, fmt.Errorf("%s:%d: entries follow [], which is a complete list; delete the []", path, 1+bytes.Count(text[:at[0]], []byte("\n")))
	}
	return f.result()
}

// closedList matches an empty list to which an entry was appended.
var closedList = regexp.MustCompile(`(?m)^(keys: *)?\[ *\](\s|#.*)*- `)

// newKeyFile returns a keyFile for text, before anything is read.
func newKeyFile(path string, text []byte, before keyRing) *keyFile {
	count := min(bytes.Count(text, []byte("sha256")), len(text)/(2*sha256.Size))
	return &keyFile{path: path, before: before, ring: make(keyRing, count), names: map[string]string{}, shared: map[string]map[string]string{}}
}

// result returns the keys, or the errors.
func (f *keyFile) result() (keyRing, error) {
	if !f.hasList && len(f.errs) == 0 {
		return nil, errBlank
	}
	if more := len(f.errs) - maxWrong; more > 0 {
		last := fmt.Errorf("%s: and %d more", f.path, more)
		if f.stopped {
			last = fmt.Errorf("%s: and more", f.path)
		}
		f.errs = append(f.errs[:maxWrong], last)
	}
	if err := errors.Join(f.errs...); err != nil {
		return nil, err
	}
	return f.ring, nil
}

// readEntries reads the entries of a list. It stops early if the text is not YAML, or after too many errors.
func (f *keyFile) readEntries(l *keyList) {
	f.parseTree(l.head, 0)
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
			f.stopWith(fmt.Errorf("%s:%d: the entry that starts here exceeds %d bytes; align the dashes of all entries in one column", f.path, line, maxKeyEntry))
			return
		}
		f.parseTree(slices.Concat(l.name, entry), line-1-bytes.Count(l.name, []byte("\n")))
		if f.stopped || len(f.errs) > maxWrong {
			f.stopped = true
			return
		}
	}
}

// addPlain adds the key k, whose entry begins at line. It returns false if the entry is not valid.
func (f *keyFile) addPlain(k *plainKey, line int) bool {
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
	c := f.before[digest].caller
	if c == nil || !k.isOf(c) {
		c = &policy.Caller{ID: string(k.id), Tier: f.intern(k.tier), Org: f.intern(k.org), Attributes: f.attributesOf(k)}
	}
	f.ring[digest] = keyOwner{c, int32(line), expires}
	return true
}

// intern returns s as an interned string.
func (f *keyFile) intern(s []byte) string {
	if known, ok := f.names[string(s)]; ok {
		return known
	}
	name := string(s)
	f.names[name] = name
	return name
}

// attributesOf returns the attributes of k. Keys with the same attributes in the same order share one map.
func (f *keyFile) attributesOf(k *plainKey) map[string]string {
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
