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

	ledgerVersion   = 2
	frameTypeBatch  = 'l'
	frameHeaderSize = 8
)

// ErrLedgerDamaged means that the saved ledger (overrides, grants and API keys) may lack confirmed
// changes. It wraps ErrTorn.
var ErrLedgerDamaged = fmt.Errorf("%w: confirmed changes may be missing", ErrTorn)

// HasLedger reports whether the directory has a ledger file. If the disk cannot tell, it returns true.
func (d *Dir) HasLedger() bool {
	_, err := d.fs().Size(filepath.Join(d.path, nameLedger))
	return !errors.Is(err, os.ErrNotExist)
}

// checkLedger rejects a foreign or newer ledger. ReadLedger reports damage.
func (d *Dir) checkLedger() error {
	path := filepath.Join(d.path, nameLedger)
	f, err := d.open(path)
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

// ReadLedger calls do with each intact batch, valid only during the call. It skips damage,
// preserves the file as ledger.bad and returns ErrTorn; call WriteLedger then. The error also wraps
// ErrLedgerDamaged, unless only the last append is torn, as after a power loss. Ledger methods must
// not run concurrently.
func (d *Dir) ReadLedger(do func(batch []byte) error) error {
	path, marker := filepath.Join(d.path, nameLedger), filepath.Join(d.path, nameLedgerDamaged)
	err := d.readLedgerFile(path, do)
	if errors.Is(err, ErrTorn) {
		bad := filepath.Join(d.path, nameLedgerBad)
		err = errors.Join(fmt.Errorf("%s: %w", path, err), ignoreMissing(d.fs().Remove(bad)), d.fs().Link(path, bad))
	} else if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if _, statErr := d.fs().Size(marker); statErr != nil {
		return cmp.Or(ignoreMissing(statErr), err)
	}
	return errors.Join(err, fmt.Errorf("%s: %w", marker, ErrLedgerDamaged))
}

func (d *Dir) readLedgerFile(path string, do func(batch []byte) error) error {
	f, err := d.open(path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	size, err := d.fs().Size(path)
	if err != nil {
		return err
	}
	skipped, isInside := 0, false
	err = readFrames(bufio.NewReaderSize(f, frameHeaderSize+maxBodySize), ledgerVersion, frameTypeBatch, do, func(n int, isEnd bool) {
		skipped, isInside = skipped+n, isInside || !isEnd
	})
	end := size - int64(skipped)
	damaged := fmt.Errorf("%w: %d of %d bytes are skipped", ErrLedgerDamaged, skipped, size)
	switch {
	case err != nil:
		return err
	case isInside, end <= int64(len(magic)+1): // the header is synced before the rename, so it cannot be torn
		return damaged
	case skipped == 0:
		return nil
	}
	tail := make([]byte, min(skipped, 2*(frameHeaderSize+maxBodySize)))
	if _, err := f.ReadAt(tail, end); err != nil {
		return err
	}
	if !isTornAppend(tail) {
		return damaged
	}
	return tornError("%d bytes are skipped", skipped)
}

// isTornAppend reports whether tail is a partial, possibly zero-filled frame. A corrupt full-length
// frame is not: it may have been confirmed.
func isTornAppend(tail []byte) bool {
	const ownZeros = 4 // no batch ends in more
	if written := bytes.TrimRight(tail, "\x00"); len(tail)-len(written) > ownZeros {
		tail = written
	}
	if len(tail) <= frameHeaderSize {
		return true
	}
	size, sum, body := binary.LittleEndian.Uint32(tail), binary.LittleEndian.Uint32(tail[4:]), tail[frameHeaderSize:]
	return body[0] == frameTypeBatch && size <= maxBodySize && int(size) > len(body) && crc32.Checksum(body, crcTable()) != sum
}

// AppendLedger appends and syncs batches of up to 1 MB each. It rolls back on failure, unless the
// disk hangs or fails again; call WriteLedger then. Before WriteLedger creates the file, the error
// wraps fs.ErrNotExist.
func (d *Dir) AppendLedger(batches iter.Seq[[]byte]) error {
	path := filepath.Join(d.path, nameLedger)
	f, err := d.guard.Open(path, os.O_WRONLY|os.O_APPEND)
	if err != nil {
		return err
	}
	defer f.Close() // after Sync it has no error to report
	var size int64
	if err := d.guard.Do("stat", path, func() (err error) { size, err = d.fs().Size(path); return err }); err != nil {
		return err
	}
	if err = writeBatches(f, nil, batches); err == nil || errors.Is(err, disk.ErrHung) {
		return err
	}
	return errors.Join(err, indeterminate(d.rollBack(path, size)))
}

// rollBack truncates a file to its earlier size and syncs it, unless nothing was appended.
func (d *Dir) rollBack(path string, size int64) error {
	return d.guard.Do("truncate", path, func() error {
		if current, err := d.fs().Size(path); err == nil && current == size {
			return nil
		}
		return cmp.Or(d.fs().Truncate(path, size), d.fs().Sync(path))
	})
}

func indeterminate(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", disk.ErrIndeterminate, err)
}

// WriteLedger atomically replaces the saved ledger, blocking until it is synced.
func (d *Dir) WriteLedger(batches iter.Seq[[]byte]) error {
	path := filepath.Join(d.path, nameLedgerNew)
	f, err := d.guard.Open(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return err
	}
	err = writeBatches(f, &Head{Node: d.node, Label: d.label}, batches)
	if err = cmp.Or(err, f.Close()); err == nil {
		err = d.guard.Rename(path, filepath.Join(d.path, nameLedger))
	}
	if err != nil {
		return cmp.Or(err, ignoreMissing(d.guard.Remove(path)))
	}
	return indeterminate(d.syncEntries())
}

// writeBatches writes and syncs an optional header and batches.
func writeBatches(f *disk.File, h *Head, batches iter.Seq[[]byte]) error {
	w := &Writer{to: bufio.NewWriter(f), table: crcTable()}
	if h != nil {
		_, w.err = w.to.WriteString(magic + string(rune(ledgerVersion)))
		w.writeFrame(h.append(nil))
	}
	for batch := range batches {
		w.body = append(append(w.body[:0], frameTypeBatch), batch...)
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
