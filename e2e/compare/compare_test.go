package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestMain lets the test binary run the commands for which the tool re-executes itself.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		main()
		return
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Quick runs measure every candidate with real processes, and write their tables to the page.
func TestQuickRuns(t *testing.T) {
	for _, c := range []struct {
		command  string
		programs []string
		want     string
	}{
		{usersCommand, []string{"redis-server"}, `\| 3 pods, three limits \| \d`},
		{gatewayCommand, []string{"traefik", "caddy", "haproxy", "nginx"}, `\| nginx [^|]* \| [1-9]`}, // only its workers use CPU
		{llmCommand, nil, `next turn \| Noria \| \d`},
	} {
		t.Run(c.command, func(t *testing.T) {
			if err := requirePrograms(c.programs...); err != nil {
				t.Skip(err)
			}
			root := t.TempDir()
			must(t, os.MkdirAll(filepath.Join(root, filepath.Dir(comparisonPage)), 0o700))
			for _, name := range []string{"README.md", comparisonPage} {
				text, err := os.ReadFile(filepath.Join("..", "..", name))
				must(t, err)
				must(t, os.WriteFile(filepath.Join(root, name), text, 0o600))
			}
			var out strings.Builder
			must(t, run(t.Context(), []string{c.command, "-quick", "-max-steal", "100", "-write", root}, &out))
			page, err := os.ReadFile(filepath.Join(root, comparisonPage))
			must(t, err)
			table := out.String()
			if !strings.Contains(string(page), table) || !regexp.MustCompile(c.want).MatchString(table) || strings.Contains(table, "NaN") {
				t.Errorf("want this table in the page, matching %q:\n%s", c.want, table)
			}
		})
	}
}

func TestErrorsSayWhatIsWrong(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for args, want := range map[string]string{
		"":              "want a command: users, gateway",
		"users -rate 0": "-rate is 0, want 1 or more",
		"llm fast":      `unknown argument "fast"`,
		"gateway":       "not on the PATH: traefik, caddy, haproxy, nginx",
	} {
		if err := run(t.Context(), strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("compare %s: %v, want %q", args, err, want)
		}
	}
}

// Calls have the sizes that the table states, within 10%.
func TestPromptSizes(t *testing.T) {
	code, err := readSourceCode(t.Context())
	must(t, err)
	for _, w := range llmWorkloads(code) {
		for text, want := range map[string]int{"200 KB": 200_000, "400 KB": 400_000, "1 MB": 1_000_000} {
			if !strings.Contains(w.name, text) {
				continue
			}
			body, err := w.body(w.prompts(2)[1])
			must(t, err)
			if len(body) < want*9/10 || len(body) > want*11/10 {
				t.Errorf("%s: %d bytes", w.name, len(body))
			}
		}
	}
}
