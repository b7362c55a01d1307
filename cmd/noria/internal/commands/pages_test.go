package commands

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// pages returns the manual's paths, relative to the repository root.
func pages(t *testing.T) []string {
	t.Helper()
	all, err := filepath.Glob("../../../../docs/*/*.md")
	if err != nil || len(all) < 10 {
		t.Fatalf("docs has the pages %q: %v", all, err)
	}
	for i := range all {
		all[i] = strings.TrimPrefix(all[i], "../../../../")
	}
	return append(all, "README.md")
}

func page(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("../../../..", path))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestTuningPageListsAllSettings(t *testing.T) {
	text := page(t, "docs/tasks/tuning.md")
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, new(settings.Settings))
	flags.VisitAll(func(f *pflag.Flag) {
		row := regexp.MustCompile("(?m)^\\| [^|]*`--" + f.Name + "`[^|]*\\|(.*)$").FindStringSubmatch(text)
		if row == nil {
			t.Errorf("tuning.md does not explain --%s", f.Name)
			return
		}
		if value := f.DefValue; slices.Contains([]string{"duration", "number"}, f.Value.Type()) && value != "" {
			documented := strings.ReplaceAll(strings.TrimSpace(strings.SplitN(row[1], "|", 2)[0]), ",", "")
			if documented != value {
				t.Errorf("tuning.md says that --%s is %s by default, and it is %s", f.Name, documented, value)
			}
		}
	})
}

func TestSecurityPageListsAllPorts(t *testing.T) {
	_, table, _ := strings.Cut(page(t, "docs/reference/security.md"), "\n| port | protection | flags |")
	table, _, _ = strings.Cut(table, "\n\n")
	for _, p := range settings.PortTable() {
		if !strings.Contains(table, "`--"+p.Name+"`") {
			t.Errorf("the protection table in security.md has no --%s", p.Name)
		}
	}
}

// Every flag, metric, alert and link in the manual exists.
func TestManualReferencesExist(t *testing.T) {
	flags := map[string]bool{"help": true, "drain-timeout": true}
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		c.Flags().VisitAll(func(f *pflag.Flag) { flags[f.Name] = true })
	}
	metrics, alerts := page(t, "docs/reference/metrics.md"), page(t, "cmd/noria/deploy/prometheus/alerts.yml")
	for _, path := range pages(t) {
		text := page(t, path)
		for _, m := range regexp.MustCompile("(?:`|noria [a-z]+ (?:[^\\n`]* )?)--([a-z][a-z-]*)").FindAllStringSubmatch(text, -1) {
			if !flags[m[1]] {
				t.Errorf("%s names --%s, which no command has", path, m[1])
			}
		}
		for _, m := range regexp.MustCompile(`\bnoria_[a-z_]+[a-z]`).FindAllString(text, -1) {
			if !strings.Contains(metrics, "`"+m+"`") {
				t.Errorf("%s names %s, which metrics.md does not have", path, m)
			}
		}
		for _, a := range regexp.MustCompile("`(Noria[A-Z][A-Za-z]+)`").FindAllStringSubmatch(text, -1) {
			if !strings.Contains(alerts, "alert: "+a[1]+"\n") {
				t.Errorf("%s names the alert %s, which has no rule", path, a[1])
			}
		}
		for _, m := range regexp.MustCompile(`\]\(([^)#]+)\)`).FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			if _, err := os.Stat(filepath.Join("../../../..", filepath.Dir(path), m[1])); err != nil {
				t.Errorf("%s links to %s: %v", path, m[1], err)
			}
		}
	}
}
