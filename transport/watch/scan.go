package watch

import (
	"crypto/sha256"
	"io"
	"os"
)

// perLook is how many bytes a scan reads on average from files that seem unchanged.
const perLook = 1 << 20

// A digest identifies the contents of files.
type digest [sha256.Size]byte

// A snapshot is the state of files at one scan.
type snapshot struct {
	paths []string
	err   error           // reason why the list of files is unknown
	marks map[string]mark // by path
	sum   digest          // digest of all marks

	left int64 // number of bytes that may still be read; negative after a large file
	next int   // index of the file that is read next
}

// A mark is the state of one file.
type mark struct {
	info os.FileInfo // the file's state before it was read; nil if it cannot be read
	sum  digest      // digest of its contents, or of the reason why it cannot be read
}

// markOf returns the mark of a file with the contents b. If it cannot be read, err is the reason.
func markOf(b []byte, err error) mark {
	if err != nil {
		return mark{sum: sha256.Sum256([]byte("\x00" + err.Error()))}
	}
	return mark{sum: sha256.Sum256(b)}
}

// sumOf returns the digest of files with these marks.
func sumOf(paths []string, marks []mark) (sum digest) {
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
			l.sum = markOf(nil, l.err).sum
			return
		}
	}
	l.left = min(l.left, 0) + perLook
	found, marks, postponed := make(map[string]mark, len(l.paths)), make([]mark, len(l.paths)), -1
	for k := range l.paths {
		i := (l.next + k) % len(l.paths)
		path := l.paths[i]
		info, err := os.Stat(path)
		if before := l.marks[path]; err == nil && l.left <= 0 && seemsSame(before.info, info) {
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
	l.marks, l.sum = found, sumOf(l.paths, marks)
}

// hashFile returns the mark of the file at path. info is the file's state before the call.
func (f *Files) hashFile(path string, info os.FileInfo) mark {
	h := sha256.New()
	file, err := openRegular(path)
	if err != nil {
		return markOf(nil, err)
	}
	defer file.Close()
	n, err := io.Copy(h, io.LimitReader(file, f.most+1))
	f.last.left -= n
	if err == nil && n > f.most {
		err = tooLong(path, f.most)
	}
	if err != nil {
		return markOf(nil, err)
	}
	m := mark{info: info}
	h.Sum(m.sum[:0])
	return m
}

// seemsSame reports whether a file seems unchanged between the earlier state a, which may be nil, and the state b.
func seemsSame(a, b os.FileInfo) bool {
	return a != nil && os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && changeTime(a) == changeTime(b)
}
