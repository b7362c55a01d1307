//go:build unix

package disk

import (
	"os/exec"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestFrozenProcessIsNotHung(t *testing.T) {
	testtier.Long(t)
	freeze := exec.CommandContext(t.Context(), "sh", "-c", "sleep 0.1; kill -STOP $PPID; sleep 3; kill -CONT $PPID; sleep 0.2")
	if err := new(Guard).Do("write", "file", freeze.Run); err != nil {
		t.Error(err)
	}
}
