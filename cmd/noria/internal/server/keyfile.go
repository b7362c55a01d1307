package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/textfile"
	"github.com/noriahq/noria/internal/watch"
)

// A keyFile syncs the gossip keyring with its file, in both directions.
type keyFile struct {
	path string
	Ring *gossip.Keyring
	log  *slog.Logger
}

// OpenKeyFile reads the keys in the file at path.
func OpenKeyFile(path string, log *slog.Logger) (*keyFile, error) {
	f := &keyFile{path: path, log: log}
	keys, err := f.load()
	if err != nil {
		return nil, err
	}
	if f.Ring, err = gossip.NewKeyring(keys, f.save); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

func (f *keyFile) load() ([][]byte, error) {
	file, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, gossip.MaxKeyFile+1))
	if err != nil {
		return nil, err
	}
	keys, err := gossip.ParseKeys(textfile.UTF8(b)) // as in package watch
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return keys, nil
}

func (f *keyFile) save(keys [][]byte) error { return replaceFile(f.path, gossip.FormatKeys(keys)) }

// replaceFile atomically replaces a file's contents and keeps its permissions, by default 0600.
func replaceFile(path string, b []byte) (err error) {
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return err
	}
	mode := os.FileMode(0o600)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
	}
	temporary, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	_, err = temporary.Write(b)
	err = errors.Join(err, temporary.Chmod(mode), temporary.Sync(), temporary.Close())
	if err == nil {
		err = os.Rename(temporary.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary.Name()))
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// run applies each change of the file, until ctx ends.
func (f *keyFile) run(ctx context.Context) error {
	changed := false
	use := func([][]byte) (err error) { // read again, because a command may have changed the file meanwhile
		changed, err = f.Ring.Reload(f.load)
		return err
	}
	return watch.New(gossip.MaxKeyFile, use, f.path).Run(ctx, func(err error) {
		switch {
		case err != nil:
			f.log.Error("gossip key reload failed; keeping the previous keys", "err", err)
		case changed:
			f.log.Info("gossip keys reloaded")
		}
	})
}
