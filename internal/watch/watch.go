// Package watch reloads files when their contents change.
package watch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/textfile"
)

// Every is the scan interval. A change applies on the second scan that sees it, in case it is still
// being written.
const Every = time.Second

// retryScans is the interval for retrying rejected contents, which may depend on a missing file or
// a certificate that is not yet valid.
const retryScans = 10

// Files are reloaded together, such as a certificate and its key. Read and Run must not be called
// concurrently.
type Files struct {
	list     func() ([]string, error) // returns the paths; nil if they are fixed
	maxBytes int64
	use      func(contents [][]byte) error
	always   bool

	last       snapshot
	appliedSum digest // of the last contents passed to use, or the read error
	failed     string // the last error, "" after a success
	retryIn    int    // scans until a retry, which happens at 1; 0 for none
}

// New watches paths, up to maxBytes each, without reading them yet. use receives and owns their
// contents in order, and must return an error if they are invalid. The contents are decoded with
// textfile.UTF8.
func New(maxBytes int64, use func(contents [][]byte) error, paths ...string) *Files {
	return &Files{maxBytes: maxBytes, use: use, last: snapshot{paths: paths}}
}

// Always makes every Group reload call the callback, even without changes. Call it before Run. It returns f.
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

// Run reloads changed files until ctx ends, and returns nil. report receives each callback result,
// and each read error once. See Group for reloads on demand.
//
// Changes are detected even if time, size and inode stay the same. Seemingly unchanged files above
// 1 MiB in total are compared over several scans.
func (f *Files) Run(ctx context.Context, report func(error)) error {
	m, leave := joinGroup(ctx)
	defer leave()
	ticker := time.NewTicker(Every)
	defer ticker.Stop()
	for {
		m.rejected.Store(new(f.failed))
		select {
		case <-ctx.Done():
			return nil
		case reply := <-m.reload:
			reply <- f.readNow(report)
		case <-ticker.C:
			before := f.last.sum
			f.scan()
			if f.retryIn > 1 {
				f.retryIn--
			}
			if f.last.sum == before && (f.last.sum != f.appliedSum || f.retryIn == 1) {
				f.useChanged(report)
			}
		}
	}
}

// useChanged applies the files if they still match the last scan. It does not report a repeated error.
func (f *Files) useChanged(report func(error)) {
	contents, now, err := f.load()
	if now != f.last.sum {
		return // a program is writing; a later scan finds the change again
	}
	before, retry := f.failed, f.appliedSum == now
	if err == nil {
		err = f.callUse(contents)
		if err != nil && retry && err.Error() == before {
			return
		}
		report(err)
		return
	}
	f.recordFailure(err)
	if f.failed != before {
		report(err)
	}
}

// readNow reloads immediately, and reports any change or error.
func (f *Files) readNow(report func(error)) Outcome {
	before, failed := f.appliedSum, f.failed
	contents, err := f.loadStable()
	o := Outcome{Paths: f.last.paths, Changed: f.last.sum != before}
	if err == nil && (o.Changed || f.always || failed != "") {
		err = f.callUse(contents)
		o.Err = err
		report(err)
		return o
	}
	o.Err = err
	if err != nil {
		report(err)
	}
	return o
}

func (f *Files) callUse(contents [][]byte) error {
	f.appliedSum, f.failed, f.retryIn = f.last.sum, "", 0
	err := f.use(contents)
	if err != nil {
		f.failed, f.retryIn = err.Error(), retryScans+1
	}
	return err
}

func (f *Files) recordFailure(err error) {
	f.appliedSum, f.failed, f.retryIn = f.last.sum, err.Error(), 0
}

// loadStable rereads the files if they change during the read.
func (f *Files) loadStable() ([][]byte, error) {
	for range 5 {
		f.last.fingerprints = nil // forces a scan of all contents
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

// load reads the files that the last scan found.
func (f *Files) load() (contents [][]byte, sum digest, err error) {
	if f.last.err != nil {
		return nil, f.last.sum, f.last.err
	}
	contents = make([][]byte, len(f.last.paths))
	marks := make([]fingerprint, len(f.last.paths))
	for i, path := range f.last.paths {
		b, readErr := readFile(path, f.maxBytes)
		marks[i] = fingerprintOf(b, readErr)
		contents[i] = textfile.UTF8(b)
		if err == nil {
			err = readErr
		}
	}
	return contents, sumOf(f.last.paths, marks), err
}

// errNoFile rejects pipes and devices, which could block forever.
var errNoFile = errors.New("not a file")

func readFile(path string, maxBytes int64) ([]byte, error) {
	file, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, maxBytes+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > maxBytes {
		return nil, tooLong(path, maxBytes)
	}
	return b, nil
}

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

func tooLong(path string, maxBytes int64) error {
	return fmt.Errorf("%s has more than %d bytes", path, maxBytes)
}
