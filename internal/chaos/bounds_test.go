package chaos

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// The manual guarantees the time bounds that the checker enforces.
func TestManualStatesBounds(t *testing.T) {
	want := "| time | at most |\n|---|---|\n"
	for _, row := range []struct {
		what  string
		bound time.Duration
	}{
		{"Failover after a process crash, without `--state`", crashFailover},
		{"Failover after a process crash, with `--state`", failoverWait},
		{"Failover after one host fails, freezes or is cut off", hostFailover},
		{"From the end of a network partition until each key has one holder", healWait},
		{"The same after a permitted split brain", mergeWait},
		{"False rejections after one broken link, blocked peer port or full disk", stepDownWait},
		{"Usage that a crash loses with `durability: async`, plus the network delay", asyncReplication},
	} {
		want += fmt.Sprintf("| %s | %v |\n", row.what, row.bound)
	}
	page, err := os.ReadFile("../../docs/background/promises.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), "\n"+want+"\n") {
		t.Errorf("promises.md lacks this table:\n%s", want)
	}
}
