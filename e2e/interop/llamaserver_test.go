package interop

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// llamaContext is the most tokens that one call of the server may have. The server runs two choices concurrently.
const llamaContext = 512

// startLlama starts llama.cpp's server with a small model, and returns its address.
func startLlama(t *testing.T) string {
	t.Helper()
	path, model, addr := findLlama(t), findModel(t), harness.FreeAddr(t)
	at := endpointOf(t, addr)
	// It gets one thread, because several threads spin while other tests have the CPUs.
	p := launch(t, t.TempDir(), nil, addr, path, "--model", model, "--host", at.Host, "--port", at.Port, "--offline", "--metrics",
		"--threads", "1", "--parallel", "2", "--ctx-size", fmt.Sprint(2*llamaContext),
		"--embeddings", "--pooling", "mean", "--log-verbosity", "1")
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	if err := p.Poll(ctx, 20*time.Millisecond, func() error {
		status, body, err := harness.Get(ctx, addr, "/health")
		if err == nil && status != http.StatusOK {
			return errors.New(body)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return addr
}

// findLlama uses E2E_LLAMA_SERVER, or installs llama-conda.txt, or skips the test.
func findLlama(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("E2E_LLAMA_SERVER"); path != "" {
		return path
	}
	const list = "llama-conda.txt"
	pkgDir := installIn(t, userCache(t), "llama", []string{list}, func(pkgDir string) {
		if out, err := runInstaller(t, "micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge",
			"--prefix", filepath.Join(pkgDir, "env"), "--file", list); err != nil {
			testtier.Missing(t,
				"llama.cpp cannot be installed from conda-forge: install micromamba, or set E2E_LLAMA_SERVER to the path of llama-server: %v\n%s",
				err, out)
		}
	})
	return filepath.Join(pkgDir, "env", "bin", "llama-server")
}

// findModel returns the path of the model that llama_model.py downloads and converts, once. It
// skips the test if the model or the converter's packages cannot be downloaded.
func findModel(t *testing.T) string {
	t.Helper()
	const (
		list, script, model = "requirements-llama.txt", "llama_model.py", "model.gguf"
		unavailable         = 3 // the script's exit status
	)
	pkgDir := installIn(t, userCache(t), "llama-model", []string{list, script}, func(pkgDir string) {
		python, packages := findPip(t), t.TempDir()
		if out, err := runInstaller(t, python, pipInstall(packages, list, "--no-compile", "--only-binary", ":all:")...); err != nil {
			testtier.Missing(t, "pip does not install %s, so llama.cpp has no model: %v\n%s", list, err, out)
		}
		out, err := runInstaller(t, python, script, packages, filepath.Join(pkgDir, model))
		if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == unavailable {
			testtier.Missing(t, "the model for llama.cpp cannot be downloaded from Hugging Face:\n%s", out)
		}
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	})
	return filepath.Join(pkgDir, model)
}

// userCache returns the directory for installations that all checkouts share. llama.cpp and its model have 1 GB.
func userCache(t *testing.T) string {
	t.Helper()
	dir, err := os.UserCacheDir()
	if err != nil {
		testtier.Missing(t, "there is no folder for llama.cpp: %v", err)
	}
	return filepath.Join(dir, "noria-tests")
}

func runInstaller(t *testing.T, name string, args ...string) ([]byte, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), installTimeout)
	defer cancel()
	return exec.CommandContext(ctx, name, args...).CombinedOutput()
}

// generated returns the number of tokens that the server has generated for finished calls.
func (l llama) generated(t *testing.T) (tokens int64) {
	t.Helper()
	_, body, err := harness.Get(t.Context(), l.server, "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	_, value, _ := strings.Cut(body, "\nllamacpp:tokens_predicted_total ")
	if _, err := fmt.Sscan(value, &tokens); err != nil {
		t.Fatalf("the server's metrics are %q: %v", body, err)
	}
	return tokens
}

// count returns the number of tokens that the server finds in text.
func (l llama) count(t *testing.T, text string) int64 {
	t.Helper()
	var resp struct{ Tokens []int }
	decodeJSON(t, readResponse(t, postJSON(t, l.server, "", "/tokenize", object{"content": text}), http.StatusOK), &resp)
	return int64(len(resp.Tokens))
}

// countChat returns the number of tokens in the prompt that the server makes of messages.
func (l llama) countChat(t *testing.T, messages []object) int64 {
	t.Helper()
	var resp struct{ Prompt string }
	decodeJSON(t, readResponse(t, postJSON(t, l.server, "", "/apply-template", object{"messages": messages}), http.StatusOK), &resp)
	return l.count(t, resp.Prompt)
}
