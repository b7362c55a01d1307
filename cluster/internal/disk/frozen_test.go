//go:build unix

package disk

import (
	"os/exec"
	"testing"
)

// The time for which the process is frozen does not count against an operation.
//
//test:tier long
func TestFrozenProcessIsNotHung(t *testing.T) {
	freeze := exec.CommandContext(t.Context(), "sh", "-c", "sleep 0.1; kill -STOP $PPID; sleep 3; kill -CONT $PPID; sleep 0.2")
	if err := new(Guard).Do("write", "file", freeze.Run); err != nil {
		t.Error(err)
	}
}
