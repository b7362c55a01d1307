package snapshot

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"os"
	"path/filepath"

	"github.com/noriahq/noria/cluster/internal/disk"
)

const (
	nameLedger    = "ledger"
	nameLedgerNew = "ledger.new"
	nameLedgerBad = "ledger.bad"

	ledgerVersion = 2
	isBatch       = 'l'
	frameHead     = 8 // bytes of a frame before its body
)

// ErrLedgerDamaged means that the saved ledger may lack confirmed changes. It wraps ErrTorn.
var ErrLedgerDamaged = fmt.Errorf("%w: confirmed changes may be missing", ErrTorn)

// HasLedger reports whether the directory has a ledger file.
func (d *Dir) HasLedger() bool {
	_, err := os.Stat(filepath.Join(d.path, nameLedger))
	return err == nil
}

// checkLedger returns an error if the saved ledger is another node's or of a later format. ReadLedger reports damage.
func (d *Dir) checkLedger() error {
	path := filepath.Join(d.path, nameLedger)
	f, err := os.Open(path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	r, err := newReaderUpTo(f, ledgerVersion)
	switch {
	case errors.Is(err, ErrTorn):
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	}
	return d.checkOwner(&r.head)
}

// ReadLedger calls do with each intact batch of the saved ledger. A batch is valid until do returns. If the file has torn or
// corrupted parts, ReadLedger skips them, keeps the file under the name ledger.bad too, and returns an error that wraps ErrTorn.
// The caller should then call WriteLedger. The error also wraps ErrLedgerDamaged, unless only the last append is incomplete, as
// after a power loss. The methods for the ledger must not run at the same time as each other.
func (d *Dir) ReadLedger(do func(batch []byte) error) error {
	path, marker := filepath.Join(d.path, nameLedger), filepath.Join(d.path, nameLedgerDamaged)
	err := readLedgerFile(path, do)
	if errors.Is(err, ErrTorn) {
		bad := filepath.Join(d.path, nameLedgerBad)
		err = errors.Join(fmt.Errorf("%s: %w", path, err), ignoreMissing(os.Remove(bad)), os.Link(path, bad))
	} else if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if _, statErr := os.Stat(marker); statErr != nil {
		return cmp.Or(ignoreMissing(statErr), err)
	}
	return errors.Join(err, fmt.Errorf("%s: %w", marker, ErrLedgerDamaged))
}

func readLedgerFile(path string, do func(batch []byte) error) error {
	f, err := os.Open(path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	skipped, isInside := 0, false
	err = readFrames(bufio.NewReaderSize(f, frameHead+bodyMost), ledgerVersion, isBatch, do, func(size int, isEnd bool) {
		skipped, isInside = skipped+size, isInside || !isEnd
	})
	end := info.Size() - int64(skipped)
	damaged := fmt.Errorf("%w: %d of %d bytes are skipped", ErrLedgerDamaged, skipped, info.Size())
	switch {
	case err != nil:
		return err
	case isInside, end <= int64(len(magic)+1): // the header is synced before the file gets its name, so it cannot be torn
		return damaged
	case skipped == 0:
		return nil
	}
	tail := make([]byte, min(skipped, 2*(frameHead+bodyMost)))
	if _, err := f.ReadAt(tail, end); err != nil {
		return err
	}
	if !isTornAppend(tail) {
		return damaged
	}
	return tornError("%d bytes are skipped", skipped)
}

// isTornAppend reports whether tail, which follows the last intact frame, is only the beginning of a frame. A file system may
// have filled the rest with zeros. A corrupted frame of full length is not torn: it may have been confirmed.
func isTornAppend(tail []byte) bool {
	const ownZeros = 4 // no batch ends in more
	if written := bytes.TrimRight(tail, "\x00"); len(tail)-len(written) > ownZeros {
		tail = written
	}
	if len(tail) <= frameHead {
		return true
	}
	size, sum, body := binary.LittleEndian.Uint32(tail), binary.LittleEndian.Uint32(tail[4:]), tail[frameHead:]
	return body[0] == isBatch && size <= bodyMost && int(size) > len(body) && crc32.Checksum(body, crcTable()) != sum
}

// AppendLedger adds batches of up to 1 MB each to the saved ledger, and blocks until they are on the disk. If it fails, it takes
// them out again, unless the disk hangs. The error wraps fs.ErrNotExist if WriteLedger has not made the file.
func (d *Dir) AppendLedger(batches iter.Seq[[]byte]) error {
	path := filepath.Join(d.path, nameLedger)
	f, err := d.guard.Open(path, os.O_WRONLY|os.O_APPEND)
	if err != nil {
		return err
	}
	defer f.Close() // after Sync it has no error to report
	var info os.FileInfo
	if err := d.guard.Do("stat", path, func() (err error) { info, err = os.Stat(path); return err }); err != nil {
		return err
	}
	if err = writeBatches(f, nil, batches); err == nil || errors.Is(err, disk.ErrHung) {
		return err
	}
	return errors.Join(err, d.guard.Do("truncate", path, func() error { return os.Truncate(path, info.Size()) }))
}

// WriteLedger replaces the saved ledger by the given batches, and blocks until they are on the disk. If it fails, the previous
// file stays.
func (d *Dir) WriteLedger(batches iter.Seq[[]byte]) error {
	path := filepath.Join(d.path, nameLedgerNew)
	f, err := d.guard.Open(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return err
	}
	err = writeBatches(f, &Head{Node: d.node, Label: d.label}, batches)
	if err = cmp.Or(err, f.Close()); err == nil {
		err = d.guard.Do("rename", path, func() error { return os.Rename(path, filepath.Join(d.path, nameLedger)) })
	}
	if err != nil {
		return cmp.Or(err, ignoreMissing(d.guard.Remove(path)))
	}
	return d.syncEntries()
}

// writeBatches writes and syncs batches, after the beginning of a file if h is not nil.
func writeBatches(f *disk.File, h *Head, batches iter.Seq[[]byte]) error {
	w := &Writer{to: bufio.NewWriter(f), table: crcTable()}
	if h != nil {
		_, w.err = w.to.WriteString(magic + string(rune(ledgerVersion)))
		w.writeFrame(h.append(nil))
	}
	for batch := range batches {
		w.body = append(append(w.body[:0], isBatch), batch...)
		w.writeFrame(w.body)
		if w.err != nil {
			break
		}
	}
	if w.err != nil {
		return w.err
	}
	if err := w.to.Flush(); err != nil {
		return err
	}
	return f.Sync()
}
