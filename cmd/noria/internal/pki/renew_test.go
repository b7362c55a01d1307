package pki

import (
	"errors"
	"os"
	"testing"
)

// If one of several files cannot be replaced, the files after it are left unchanged. So a CA's old key is kept if the new CA could
// not be written.
func TestPublishStops(t *testing.T) {
	dir := t.TempDir()
	folder, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer folder.Close()
	if err := errors.Join(folder.WriteFile(FileCA, []byte("old"), 0o644), folder.WriteFile(FileCAKey, []byte("old"), 0o600)); err != nil {
		t.Fatal(err)
	}
	i := &initial{dir: dir, folder: folder}
	first, err := i.draft(FileCA, 0o644, []byte("new"))
	if err != nil {
		t.Fatal(err)
	}
	second, err := i.draft(FileCAKey, 0o600, []byte("new"))
	if err != nil {
		t.Fatal(err)
	}
	defer second.discard()
	if err := folder.Remove(first.temporary); err != nil {
		t.Fatal(err)
	}
	err = publish(first, second)
	if key, _ := folder.ReadFile(FileCAKey); err == nil || string(key) != "old" {
		t.Errorf("publish returns %v, and the key of the CA is %q, want an error and the old key", err, key)
	}
}
