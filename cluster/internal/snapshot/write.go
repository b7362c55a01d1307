package snapshot

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"
)

// A Writer writes one snapshot in ascending partition order. Use it only in the goroutine of
// Write's callback.
type Writer struct {
	to    *bufio.Writer
	table *crc32.Table
	body  []byte
	err   error

	last  int
	parts uint64
	info  Info

	old     *reader // previous snapshot, or nil
	oldErr  error   // from opening or reading it
	next    Part    // the next part of old
	hasNext bool    // next is valid
}

// Write atomically replaces the snapshot with the parts that save adds, blocking until it is
// synced. It sets h's node and label. It fails if the journal file that h names has already
// failed. Calls must not overlap.
func (d *Dir) Write(h Head, save func(w *Writer) error) (_ Info, err error) {
	defer func() { d.journal.failIfHung(err) }()
	if err := d.journal.fileErr(h.Journal); err != nil {
		return Info{}, err // the file may lack the cluster metadata, which only the journal has
	}
	d.mu.Lock()
	from := d.current
	d.mu.Unlock()
	h.Node, h.Label = d.node, d.label
	path := filepath.Join(d.path, nameNew)
	f, err := d.guard.Open(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return Info{}, err
	}
	w := &Writer{to: bufio.NewWriterSize(f, 1<<17), table: crcTable(), last: -1, info: Info{Head: h}}
	if from != "" {
		before, err := d.guard.Open(from, os.O_RDONLY)
		if errors.Is(err, os.ErrNotExist) { // the last Write failed between its renames
			before, err = d.guard.Open(filepath.Join(d.path, nameOld), os.O_RDONLY)
		}
		w.oldErr = ignoreMissing(err)
		if err == nil {
			defer before.Close()
			w.openOld(before)
		}
	}
	if err = w.write(&h, save); err == nil {
		err = f.Sync()
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		d.journal.keepFile()
		err = d.replaceCurrent(path)
	}
	if err != nil {
		return Info{}, cmp.Or(err, ignoreMissing(d.guard.Remove(path)))
	}
	d.removeJournals(d.Info().Journal) // the previous snapshot keeps its journal
	d.journal.onSnapshot(h.Journal)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current, d.info = filepath.Join(d.path, nameCurrent), w.info
	return w.info, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (d *Dir) replaceCurrent(path string) error {
	now := filepath.Join(d.path, nameCurrent)
	err := d.guard.Do("rename", path, func() error {
		if err := ignoreMissing(d.fs().Rename(now, filepath.Join(d.path, nameOld))); err != nil {
			return err
		}
		return d.fs().Rename(path, now)
	})
	if err != nil {
		return err
	}
	return d.syncEntries()
}

// syncEntries fsyncs the directory.
func (d *Dir) syncEntries() error { return d.guard.Sync(d.path) }

func (w *Writer) write(h *Head, save func(w *Writer) error) error {
	if _, err := w.to.WriteString(magic + string(rune(version))); err != nil {
		return err
	}
	w.info.Bytes = int64(len(magic) + 1)
	w.body = h.append(w.body[:0])
	w.writeFrame(w.body)
	if err := save(w); err != nil {
		return err
	}
	w.body = binary.AppendUvarint(append(w.body[:0], frameTypeEnd), w.parts)
	w.writeFrame(w.body)
	if w.err != nil {
		return w.err
	}
	return w.to.Flush()
}

func (w *Writer) writeFrame(body []byte) {
	if w.err != nil {
		return
	}
	if len(body) > maxBodySize {
		w.err = fmt.Errorf("a frame of %d bytes, expected at most %d", len(body), maxBodySize)
		return
	}
	var head [8]byte
	binary.LittleEndian.PutUint32(head[:4], uint32(len(body)))
	binary.LittleEndian.PutUint32(head[4:], crc32.Checksum(body, w.table))
	_, w.err = w.to.Write(head[:])
	if w.err == nil {
		_, w.err = w.to.Write(body)
	}
	w.info.Bytes += int64(len(head) + len(body))
}

// Add writes a core message as part of a partition's state at time saved.
func (w *Writer) Add(partition int, saved time.Time, message []byte) error {
	if partition < w.last && w.err == nil {
		w.err = fmt.Errorf("partition %d after %d", partition, w.last)
	}
	if partition != w.last {
		w.info.Partitions++
	}
	w.last = partition
	w.parts++
	w.body = binary.AppendUvarint(append(w.body[:0], frameTypePart), uint64(partition))
	w.body = binary.AppendVarint(w.body, saved.UnixNano())
	w.body = append(w.body, message...)
	w.writeFrame(w.body)
	return w.err
}

// openOld opens the previous snapshot for Keep.
func (w *Writer) openOld(f io.Reader) {
	r, err := newReader(oldFile{f, w})
	if err != nil {
		return // modified externally; Keep copies nothing
	}
	w.old = r
	w.nextOld()
}

func (w *Writer) nextOld() {
	p, err := w.old.next()
	w.next, w.hasNext = p, err == nil
}

// An oldFile reads the previous snapshot for w. It records I/O errors itself, because a reader takes
// every error for a torn file.
type oldFile struct {
	from io.Reader
	w    *Writer
}

func (f oldFile) Read(p []byte) (int, error) {
	n, err := f.from.Read(p)
	if !errors.Is(err, io.EOF) {
		f.w.oldErr = cmp.Or(f.w.oldErr, err)
	}
	return n, err
}

// Keep copies a partition's parts, if any, with their times from the previous snapshot. An I/O
// error on that file fails the new snapshot, which would otherwise drop intact partitions.
func (w *Writer) Keep(partition int) error {
	for w.hasNext && w.next.Partition <= partition && w.err == nil {
		if w.next.Partition == partition {
			_ = w.Add(partition, w.next.Saved, w.next.Message) // w keeps the error
		}
		w.nextOld()
	}
	w.err = cmp.Or(w.err, w.oldErr)
	return w.err
}
