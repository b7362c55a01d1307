package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

func TestChaosBadUsage(t *testing.T) {
	plan := filepath.Join(t.TempDir(), "plan.yaml")
	if err := os.WriteFile(plan, []byte("nodes: 3\nsteps:\n  - at: 1s\n    do: kill\n    nod: b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ line, want string }{
		{"", "no faults specified: pass --plan churn, --plan FILE or --random"},
		{"--limit|10/m", "require --exec"},
		{"--admitted-status|401", "requires --exec"},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|10/m|--admitted-status|429", "expected 400 to 499 except 429"},
		{"--exec|shop {port}", "--exec requires --url and --limit"},
		{"--exec|shop|--url|http://127.0.0.1:{port}|--limit|10/m", "the command has no {port}"},
		{"--exec|shop {port}|--url|http://example.com:{port}|--limit|10/m", "expected one that begins with http://127.0.0.1:{port}"},
		{
			"--exec|shop {port}|--url|http://127.0.0.1:{port}@example.com|--limit|10/m",
			"expected one that begins with http://127.0.0.1:{port}",
		},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|10/m|--header|X-User", "header 1 is invalid"},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|1000/s", "cannot exhaust 1000/s"},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|10/m|--plan|budgets", "supports no plan with state"},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|10/m|--plan|hang-up", "remove the hang-up step"},
		{"--exec|shop {port}|--url|http://127.0.0.1:{port}|--limit|10/m|--netns", "supports neither --netns"},
		{"--random|--plan|" + plan, "--plan and --random are mutually exclusive"},
		{"--plan|testdata/none.yaml", "testdata/none.yaml"},
		{"--plan|" + plan, "line 5: unknown field \"nod\", did you mean node?"},
		{"--random|--nodes|21", "expected a whole number from 1 to 20"},
		{"--random|--duration|25h", "expected a duration from 1s to 24h"},
		{"--random|--rate|50000|--duration|1h", "is 180000000 requests, expected at most 10000000"},
		{"--random|--binary|../../testdata", "expected the path of an executable file"},
		{"--random|--report|testdata/none/r.html", "--report"},
		{"--random|--rat|5", "did you mean --rate?"},
		{"--random|more", `unexpected argument "more"`},
	} {
		args := strings.FieldsFunc("chaos|"+c.line, func(r rune) bool { return r == '|' })
		status, out, errs := runCLI(t, nil, args...)
		if status != cli.StatusUsage || out != "" || !strings.Contains(errs, c.want) {
			t.Errorf("%q exits with %d, prints %q and says\n%s\nwant %d, nothing and %q", args, status, out, errs, cli.StatusUsage, c.want)
		}
	}
}

func TestChaosReportsStartFailure(t *testing.T) {
	status, out, errs := runCLI(t, nil, "chaos", "--random", "--duration", "1s", "--binary", "/bin/false")
	if status != cli.StatusUnreachable || out != "" || !strings.Contains(errs, "exited before it was ready") {
		t.Errorf("chaos with a binary that fails = %d, %q, %q; want %d", status, out, errs, cli.StatusUnreachable)
	}
}

// Plans are deterministic per seed and round-trip.
func TestChaosPrintPlan(t *testing.T) {
	args := []string{"chaos", "--random", "--seed", "7", "--duration", "2m", "--nodes", "4", "--print-plan"}
	_, first, _ := runCLI(t, nil, args...)
	_, second, _ := runCLI(t, nil, args...)
	if first != second || !strings.Contains(first, "seed: 7") {
		t.Errorf("one seed makes the plans\n%s\nand\n%s", first, second)
	}
	path := filepath.Join(t.TempDir(), "plan.yaml")
	if err := os.WriteFile(path, []byte(first), 0o600); err != nil {
		t.Fatal(err)
	}
	status, read, errs := runCLI(t, nil, "chaos", "--plan", path, "--print-plan")
	if status != cli.StatusOK || read != first {
		t.Errorf("the plan read and printed again = %d, %q\n%s\nwant\n%s", status, errs, read, first)
	}
}
