package harness

import (
	"testing"
)

// StartInside is StartProcess in a network namespace that "ip netns add" has created.
func StartInside(t testing.TB, space, name string, args ...string) *Process {
	t.Helper()
	return startBinary(t, "ip", name, nil, append([]string{"netns", "exec", space, Build(t)}, args...)...)
}
