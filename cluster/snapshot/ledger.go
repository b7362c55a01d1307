package snapshot

import (
	"bufio"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
)

const (
	nameLedger    = "ledger"
	nameLedgerNew = "ledger.new"
	nameLedgerBad = "ledger.bad"

	ledgerVersion = 2
	isBatch       = 'l'
	frameHead     = 8 // bytes of a frame before its body
)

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
// The caller should then call WriteLedger. The methods for the ledger must not run at the same time as each other.
func (d *Dir) ReadLedger(do func(batch []byte) error) error {
	path := filepath.Join(d.path, nameLedger)
	f, err := os.Open(path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	skipped := 0
	err = readFrames(bufio.NewReaderSize(f, frameHead+bodyMost), ledgerVersion, isBatch, do, func(bytes int, _ bool) { skipped += bytes })
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if skipped == 0 {
		return nil
	}
	bad := filepath.Join(d.path, nameLedgerBad)
	return errors.Join(fmt.Errorf("%s: %w", path, tornError("%d bytes are skipped", skipped)), ignoreMissing(os.Remove(bad)), os.Link(path, bad))
}

// AppendLedger adds batches of up to 1 MB each to the saved ledger, and blocks until they are on the disk. If it fails, it takes
// them out again. The error wraps fs.ErrNotExist if WriteLedger has not made the file.
func (d *Dir) AppendLedger(batches iter.Seq[[]byte]) error {
	f, err := os.OpenFile(filepath.Join(d.path, nameLedger), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close() // after Sync it has no error to report
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := writeBatches(f, nil, batches); err != nil {
		return errors.Join(err, f.Truncate(info.Size()))
	}
	return nil
}

// WriteLedger replaces the saved ledger by the given batches, and blocks until they are on the disk. If it fails, the previous
// file stays.
func (d *Dir) WriteLedger(batches iter.Seq[[]byte]) error {
	path := filepath.Join(d.path, nameLedgerNew)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = writeBatches(f, &Head{Node: d.node, Label: d.label}, batches)
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(path, filepath.Join(d.path, nameLedger))
	}
	if err != nil {
		return errors.Join(err, ignoreMissing(os.Remove(path)))
	}
	return syncDir(d.path)
}

// writeBatches writes and syncs batches, after the beginning of a file if h is not nil.
func writeBatches(f *os.File, h *Head, batches iter.Seq[[]byte]) error {
	w := &Writer{to: bufio.NewWriter(f), table: crcTable()}
	if h != nil {
		_, w.err = w.to.WriteString(magic + string(rune(ledgerVersion)))
		w.writeFrame(h.append(nil))
	}
	for batch := range batches {
		w.body = append(append(w.body[:0], isBatch), batch...)
		if w.writeFrame(w.body); w.err != nil {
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
