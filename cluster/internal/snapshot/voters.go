package snapshot

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

const (
	nameVoters      = "voters"
	nameVotersNew   = "voters.new"
	votersVersion   = 4
	frameTypeVoters = 'v'
)

// loadVoters reads the voter set record, skipping a damaged file.
func (d *Dir) loadVoters() error {
	path := filepath.Join(d.path, nameVoters)
	f, err := d.open(path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	var record cursor
	r, err := newReaderUpTo(f, votersVersion)
	if err == nil {
		_, record, err = r.readFrame()
	}
	switch {
	case errors.Is(err, ErrTorn):
		d.votersErr = fmt.Errorf("%s: %w", path, err)
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	}
	d.voters = record.Rest
	return d.checkOwner(&r.head)
}

// Voters returns the voter set record found by Open, or nil. The error wraps ErrTorn if it is damaged.
func (d *Dir) Voters() ([]byte, error) { return d.voters, d.votersErr }

// WriteVoters replaces and syncs the voter set record. Calls must not overlap.
func (d *Dir) WriteVoters(record []byte) error {
	path := filepath.Join(d.path, nameVotersNew)
	f, err := d.guard.Open(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return err
	}
	w := &Writer{to: bufio.NewWriter(f), table: crcTable()}
	_, w.err = w.to.WriteString(magic + string(rune(votersVersion)))
	w.writeFrame((&Head{Node: d.node, Label: d.label}).append(nil))
	w.writeFrame(append([]byte{frameTypeVoters}, record...))
	if err := errors.Join(w.err, w.to.Flush(), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := d.guard.Rename(path, filepath.Join(d.path, nameVoters)); err != nil {
		return err
	}
	return d.syncEntries()
}
