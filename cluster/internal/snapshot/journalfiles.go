package snapshot

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
)

const (
	journalPrefix       = "journal."
	firstJournalVersion = 3 // only read, in stored data
	frameTypeRecord     = 'j'
)

// A Damage is a gap in the journal.
type Damage struct {
	Err error // wraps ErrTorn, and names the file

	// IsEnd means only the tail is torn, as after a power loss or a full disk.
	IsEnd bool
}

func (d *Dir) journalPath(number uint64) string {
	return filepath.Join(d.path, journalPrefix+strconv.FormatUint(number, 10))
}

// journalNumbers returns the sorted file numbers.
func (d *Dir) journalNumbers() (numbers []uint64, err error) {
	names, err := d.fs().List(d.path)
	for _, name := range names {
		if text, is := strings.CutPrefix(name, journalPrefix); is {
			if n, err := strconv.ParseUint(text, 10, 63); err == nil {
				numbers = append(numbers, n)
			}
		}
	}
	slices.Sort(numbers)
	return numbers, err
}

// chooseJournals finds the files that continue the chosen snapshot, and checks their owner.
func (d *Dir) chooseJournals() error {
	numbers, err := d.journalNumbers()
	if err != nil {
		return err
	}
	saved := d.info.Head
	d.journal.dir, d.journal.table, d.journal.number = d, crcTable(), saved.Journal
	d.journal.syncing, d.journal.writing = make(ioLock, 1), make(ioLock, 1)
	d.journal.failLocked(errNoFile)
	for _, n := range numbers {
		d.journal.number = max(d.journal.number, n)
		h, err := d.readHead(d.journalPath(n))
		switch {
		case n < saved.Journal:
			continue
		case errors.Is(err, ErrTorn): // ReadJournal reports it
		case err != nil:
			return fmt.Errorf("%s: %w", d.journalPath(n), err)
		case h.Boot < saved.Boot: // a release without a journal has saved since
			continue
		default:
			if err := d.checkOwner(&h); err != nil {
				return err
			}
			d.info.Node, d.info.Label, d.info.Ring, d.info.Boot = h.Node, h.Label, h.Ring, h.Boot
		}
		d.journals = append(d.journals, n)
	}
	return nil
}

func (d *Dir) readHead(path string) (Head, error) {
	f, err := d.open(path)
	if err != nil {
		return Head{}, err
	}
	defer f.Close()
	r, err := newReaderUpTo(f, version)
	if err != nil {
		return Head{}, err
	}
	return r.head, nil
}

// ReadJournal replays intact messages logged since the snapshot began, in order, until do fails. A
// message is valid only during do. At gaps, it calls onDamage and continues.
func (d *Dir) ReadJournal(do func(saved time.Time, message []byte) error, onDamage func(Damage)) error {
	next := max(d.Info().Journal, 1)
	for i, n := range d.journals {
		if n != next && (i > 0 || d.Info().Journal > 0) {
			onDamage(Damage{Err: fmt.Errorf("%s: %w", d.journalPath(next), tornError("the file is missing"))})
		}
		if err := d.readJournalFile(d.journalPath(n), do, onDamage); err != nil {
			return err
		}
		next = n + 1
	}
	if len(d.journals) == 0 && d.Info().Journal > 0 { // unknown whether anything followed the snapshot
		onDamage(Damage{Err: fmt.Errorf("%s: %w", d.journalPath(next), tornError("the file is missing")), IsEnd: true})
	}
	return nil
}

func (d *Dir) readJournalFile(path string, do func(saved time.Time, message []byte) error, onDamage func(Damage)) error {
	f, err := d.open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return readFrames(bufio.NewReaderSize(f, frameHeaderSize+maxBodySize), firstJournalVersion, frameTypeRecord, func(body []byte) error {
		c := newCursor(body)
		saved := c.time()
		return do(saved, c.Rest)
	}, func(skipped int, isEnd bool) {
		onDamage(Damage{Err: fmt.Errorf("%s: %w", path, tornError("%d bytes are skipped", skipped)), IsEnd: isEnd})
	})
}

// syncRecovered syncs the names and the journal files that Open found. After a process crash they
// may be only in the page cache, but this run builds on them.
func (d *Dir) syncRecovered() error {
	err := d.syncEntries()
	for _, n := range d.journals {
		err = cmp.Or(err, d.guard.Sync(d.journalPath(n)))
	}
	return err
}

// createJournal creates a file and syncs its header.
func (d *Dir) createJournal(number uint64, h Head) (*disk.File, error) {
	path := d.journalPath(number)
	f, err := d.guard.Open(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND)
	if err != nil {
		return nil, err
	}
	h.Node, h.Label, h.Journal = d.node, d.label, number
	w := &Writer{to: bufio.NewWriter(f), table: crcTable()}
	_, w.err = w.to.WriteString(magic + string(rune(version)))
	w.writeFrame(h.append(nil))
	if err := cmp.Or(w.err, w.to.Flush(), f.Sync(), d.syncEntries()); err != nil {
		return nil, cmp.Or(err, f.Close(), d.guard.Remove(path))
	}
	return f, nil
}

// markJournalTorn appends zeros so that the next run sees the gap, because a failed write may leave
// the file intact. The zeros are sparse and fit on a full disk; other errors have no remedy. If the
// disk hangs, it returns false and must be retried.
func (d *Dir) markJournalTorn(number uint64) (isDone bool) {
	const zeros = 64 // too many to complete a partial frame
	path := d.journalPath(number)
	err := d.guard.Do("truncate", path, func() error {
		size, err := d.fs().Size(path)
		if err != nil {
			return err
		}
		return d.fs().Truncate(path, size+zeros)
	})
	return !errors.Is(err, disk.ErrHung)
}

// removeJournals deletes older files. The next snapshot retries failures.
func (d *Dir) removeJournals(before uint64) {
	var numbers []uint64
	err := d.guard.Do("readdir", d.path, func() (err error) {
		numbers, err = d.journalNumbers()
		return err
	})
	if err != nil {
		d.journal.failIfHung(err)
		return
	}
	for _, n := range numbers {
		if n < before {
			d.journal.failIfHung(d.guard.Remove(d.journalPath(n)))
		}
	}
}
