package snapshot

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Marker files keep a fact about a file after that file has been replaced.
const (
	nameLedgerDamaged = "ledger.damaged"
	nameUpgraded      = "upgraded"
)

// MarkLedgerDamaged sets or clears a marker that makes ReadLedger return ErrLedgerDamaged: the
// saved overrides and API keys may lack changes. It blocks until that is on the disk.
func (d *Dir) MarkLedgerDamaged(isDamaged bool) error {
	if isDamaged {
		return d.writeMarker(nameLedgerDamaged,
			"The ledger may lack revocations. To use it regardless, delete this file and restart the node.")
	}
	return cmp.Or(ignoreMissing(d.guard.Remove(filepath.Join(d.path, nameLedgerDamaged))), d.syncEntries())
}

// RecordUpgrade returns the number of members in the last snapshot that was saved without a
// journal, or 0 if the directory never had one. It saves that number for later runs, so call it
// before Write. If only saving fails, it returns both the number and an error.
func (d *Dir) RecordUpgrade() (members int, err error) {
	if info := d.Info(); info.Journal == 0 && info.Members > 0 {
		return info.Members, d.writeMarker(nameUpgraded, strconv.Itoa(info.Members))
	}
	path := filepath.Join(d.path, nameUpgraded)
	f, err := d.open(path)
	if err != nil {
		return 0, ignoreMissing(err)
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		return 0, err
	}
	number, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", path, tornError("expected a member count"))
	}
	return int(number), nil
}

func (d *Dir) writeMarker(name, line string) error {
	f, err := d.guard.Open(filepath.Join(d.path, name), os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = f.Write([]byte(line + "\n"))
	return cmp.Or(err, f.Sync(), f.Close(), d.syncEntries())
}
