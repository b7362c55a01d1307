package watch

import (
	"crypto/sha256"
	"io"
	"os"
)

// scanBudget is the average bytes per scan read from seemingly unchanged files.
const scanBudget = 1 << 20

// A digest identifies the contents of files.
type digest [sha256.Size]byte

// A snapshot is the state of files at one scan.
type snapshot struct {
	paths        []string
	err          error                  // from listing the files
	fingerprints map[string]fingerprint // by path
	sum          digest                 // of all fingerprints

	budget int64 // bytes; negative after a large file
	next   int   // index of the file that is read next
}

type fingerprint struct {
	info os.FileInfo // from before the read; nil if unreadable
	sum  digest      // of the contents or the read error
}

func fingerprintOf(b []byte, err error) fingerprint {
	if err != nil {
		return fingerprint{sum: sha256.Sum256([]byte("\x00" + err.Error()))}
	}
	return fingerprint{sum: sha256.Sum256(b)}
}

func sumOf(paths []string, marks []fingerprint) (sum digest) {
	h := sha256.New()
	for i, path := range paths {
		name := sha256.Sum256([]byte(path))
		h.Write(name[:])
		h.Write(marks[i].sum[:])
	}
	h.Sum(sum[:0])
	return sum
}

// scan updates the snapshot.
func (f *Files) scan() {
	l := &f.last
	if f.list != nil {
		if l.paths, l.err = f.list(); l.err != nil {
			l.sum = fingerprintOf(nil, l.err).sum
			return
		}
	}
	l.budget = min(l.budget, 0) + scanBudget
	found, marks, postponed := make(map[string]fingerprint, len(l.paths)), make([]fingerprint, len(l.paths)), -1
	for k := range l.paths {
		i := (l.next + k) % len(l.paths)
		path := l.paths[i]
		info, err := os.Stat(path)
		if before := l.fingerprints[path]; err == nil && l.budget <= 0 && seemsSame(before.info, info) {
			marks[i] = before
			if postponed < 0 {
				postponed = i
			}
		} else {
			marks[i] = f.hashFile(path, info)
		}
		found[path] = marks[i]
	}
	l.next = max(0, postponed)
	l.fingerprints, l.sum = found, sumOf(l.paths, marks)
}

func (f *Files) hashFile(path string, info os.FileInfo) fingerprint {
	h := sha256.New()
	file, err := openRegular(path)
	if err != nil {
		return fingerprintOf(nil, err)
	}
	defer file.Close()
	n, err := io.Copy(h, io.LimitReader(file, f.maxBytes+1))
	f.last.budget -= n
	if err == nil && n > f.maxBytes {
		err = tooLong(path, f.maxBytes)
	}
	if err != nil {
		return fingerprintOf(nil, err)
	}
	m := fingerprint{info: info}
	h.Sum(m.sum[:0])
	return m
}

// seemsSame compares file metadata. a may be nil.
func seemsSame(a, b os.FileInfo) bool {
	return a != nil && os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && changeTime(a) == changeTime(b)
}
