package commands

import (
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// Every visible flag of serve is in exactly one group and is printed once. No group names any other flag.
func TestServeFlagGroups(t *testing.T) {
	want := map[string]int{"help": 1}
	newServe(&cli.Process{}).Flags().VisitAll(func(f *pflag.Flag) { want[f.Name] = 1 })
	grouped := map[string]int{}
	for _, g := range serveFlagGroups() {
		for name := range strings.FieldsSeq(g.flags) {
			grouped[name]++
		}
	}
	if diff := cmp.Diff(want, grouped); diff != "" {
		t.Fatalf("flags in serveFlagGroups (-want +got):\n%s", diff)
	}
	flagLine := regexp.MustCompile(`(?m)^  (?:-\w,|   ) --(\S+)`)
	for _, args := range [][]string{{"serve", "--help"}, {"help", "serve"}} {
		_, out, _ := runCLI(t, nil, args...)
		printed := map[string]int{}
		for _, m := range flagLine.FindAllStringSubmatch(out, -1) {
			printed[m[1]]++
		}
		if diff := cmp.Diff(want, printed); diff != "" {
			t.Errorf("flags printed by %q (-want +got):\n%s", args, diff)
		}
	}
}
