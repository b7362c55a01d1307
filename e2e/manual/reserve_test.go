package manual

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A budget requires an explicit reservation mode, and the error's suggestion works.
func TestBudgetRequiresReserve(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	const (
		policy = "prices: {file: prices.yaml}\nlimits: {all: {unit: usd, limit: quota 20 per day}}\n" +
			"routes:\n  llm:\n    kind: openai\n    upstreams: [http://127.0.0.1:1]\n    limits: [all]\n    "
		suggestion = "llm: {reserve: estimate}"
	)
	dir := t.TempDir()
	write(t, dir, "prices.yaml", "m: {input: 1, output: 2, max_output: 1000}")
	out, err := exec.CommandContext(t.Context(), harness.Build(t), "config", "check", write(t, dir, "noria.yaml", policy)).CombinedOutput()
	if err == nil || !strings.Contains(string(out), suggestion) {
		t.Errorf("config check: %v, %s; expected an error that suggests %s", err, out, suggestion)
	}
	noria(t, "config", "check", write(t, dir, "noria.yaml", policy+suggestion))
}
