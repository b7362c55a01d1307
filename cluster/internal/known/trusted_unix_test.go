//go:build unix

package known

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A file that another user owns or may write to is rejected, because it could lead this node to a foreign cluster.
func TestOtherOwner(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	f := New(path, "a", "noria")
	if err := f.Save([]Member{member("b")}); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o666); err != nil {
		t.Fatal(err)
	}
	if got, err := f.Load(); got != nil || !errors.Is(err, ErrForeign) {
		t.Errorf("Load of a file that all may write to = %v, %v, want ErrForeign", got, err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(path, 12345, 12345); err != nil {
		testtier.Missing(t, "only root can give a file away")
	}
	if got, err := f.Load(); got != nil || !errors.Is(err, ErrForeign) {
		t.Errorf("Load of another user's file = %v, %v, want ErrForeign", got, err)
	}
}
