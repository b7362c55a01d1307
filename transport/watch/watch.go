// Package watch reads files again when their contents change.
//
// This package is for building servers. Applications use transport/noria.
package watch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/policy/textfile"
)

// Every is the interval between two scans of the files. A change is used at the second scan that finds it, because at
// the first one a program may still be writing the file.
const Every = time.Second

// retryScans is the number of scans after which refused contents are passed to the callback again. They may name a file
// that was missing, or contain a certificate that was not valid yet.
const retryScans = 10

// Files are files that belong together, such as a certificate and its key. Read and Run must not be called at the
// same time.
type Files struct {
	list   func() ([]string, error) // returns the paths; nil if they are fixed
	most   int64
	use    func(contents [][]byte) error
	always bool

	last   snapshot // the last one
	had    digest   // digest of the last contents passed to the callback, or of the reason why there were none
	failed string   // the last error, "" after a success
	wait   int      // counts scans down to 1, when refused contents are tried again; 0 if none were refused
}

// New returns the files at paths. The argument most is the maximum size of each file in bytes. New does not read them
// yet. The callback, use, receives their contents in the order of the paths, and owns them. It must return an error if
// they are not valid. Text in UTF-16 is converted to UTF-8, and byte-order marks are removed.
func New(most int64, use func(contents [][]byte) error, paths ...string) *Files {
	return &Files{most: most, use: use, last: snapshot{paths: paths}}
}

// Always makes f call its callback whenever a Group asks it to read, and not only after changes. Call it before Run. It
// returns f.
func (f *Files) Always() *Files {
	f.always = true
	return f
}

// Read reads the files and passes them to the callback. It returns the callback's error.
func (f *Files) Read() error {
	contents, err := f.loadStable()
	if err != nil {
		return err
	}
	return f.callUse(contents)
}

// Run scans the files until ctx ends, and passes them to the callback whenever their contents have changed. Each time,
// it passes the callback's result to the function told. If files cannot be read, it passes the reason to that function
// once. It returns nil.
//
// A change is found even if the time, the size and the inode of a file stay the same. If files seem unchanged and
// have more than perLook bytes together, each scan reads a part of them.
//
// If ctx comes from Group.Context, that Group can make Run read the files at once.
func (f *Files) Run(ctx context.Context, told func(error)) error {
	m, leave := joinGroup(ctx)
	defer leave()
	ticker := time.NewTicker(Every)
	defer ticker.Stop()
	for {
		m.rejected.Store(new(f.failed))
		select {
		case <-ctx.Done():
			return nil
		case reply := <-m.ask:
			reply <- f.readNow(told)
		case <-ticker.C:
			before := f.last.sum
			f.scan()
			if f.wait > 1 {
				f.wait--
			}
			if f.last.sum == before && (f.last.sum != f.had || f.wait == 1) {
				f.useChanged(told)
			}
		}
	}
}

// useChanged passes changed files to the callback, provided that they are still as the last scan found them. It passes
// the result to the function told, unless that would repeat the previous error.
func (f *Files) useChanged(told func(error)) {
	contents, now, err := f.load()
	if now != f.last.sum {
		return // a program is writing; a later scan finds the change again
	}
	before, retry := f.failed, f.had == now
	if err == nil {
		err = f.callUse(contents)
		if err != nil && retry && err.Error() == before {
			return
		}
		told(err)
		return
	}
	f.recordFailure(err)
	if f.failed != before {
		told(err)
	}
}

// readNow reads the files at once, and passes the result to the function told if there is a change or an error.
func (f *Files) readNow(told func(error)) Outcome {
	before, failed := f.had, f.failed
	contents, err := f.loadStable()
	o := Outcome{Paths: f.last.paths, Changed: f.last.sum != before}
	if err == nil && (o.Changed || f.always || failed != "") {
		err = f.callUse(contents)
		o.Err = err
		told(err)
		return o
	}
	o.Err = err
	if err != nil {
		told(err)
	}
	return o
}

// callUse passes the contents from the last scan to the callback.
func (f *Files) callUse(contents [][]byte) error {
	f.had, f.failed, f.wait = f.last.sum, "", 0
	err := f.use(contents)
	if err != nil {
		f.failed, f.wait = err.Error(), retryScans+1
	}
	return err
}

// recordFailure records err as the reason why the files of the last scan could not be read.
func (f *Files) recordFailure(err error) { f.had, f.failed, f.wait = f.last.sum, err.Error(), 0 }

// loadStable returns the contents of the files. It reads them again if they change while they are being read.
func (f *Files) loadStable() ([][]byte, error) {
	for range 5 {
		f.last.marks = nil // forces a scan of all contents
		f.scan()
		contents, now, err := f.load()
		if now != f.last.sum {
			continue
		}
		if err != nil {
			f.recordFailure(err)
		}
		return contents, err
	}
	err := fmt.Errorf("%s: changed while being read", strings.Join(f.last.paths, ", "))
	f.recordFailure(err)
	return nil, err
}

// load returns the contents of the files that the last scan found, with their digest. It returns an error if one
// cannot be read.
func (f *Files) load() (contents [][]byte, sum digest, err error) {
	if f.last.err != nil {
		return nil, f.last.sum, f.last.err
	}
	contents = make([][]byte, len(f.last.paths))
	marks := make([]mark, len(f.last.paths))
	for i, path := range f.last.paths {
		b, wrong := readFile(path, f.most)
		marks[i] = markOf(b, wrong)
		contents[i] = textfile.UTF8(b)
		if err == nil {
			err = wrong
		}
	}
	return contents, sumOf(f.last.paths, marks), err
}

// errNoFile is the error of a pipe or a device, which could block or never end.
var errNoFile = errors.New("not a file")

// readFile reads the file at path, unless it exceeds the given size in bytes.
func readFile(path string, most int64) ([]byte, error) {
	file, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, most+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > most {
		return nil, tooLong(path, most)
	}
	return b, nil
}

// openRegular opens the file at path if it is a regular file.
func openRegular(path string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: %w", path, errNoFile)
	}
	return os.Open(path)
}

// tooLong returns the error for a file at path that exceeds the given size in bytes.
func tooLong(path string, most int64) error {
	return fmt.Errorf("%s has more than %d bytes", path, most)
}
