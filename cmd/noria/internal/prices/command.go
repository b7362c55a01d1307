// Package prices implements noria prices, which converts LiteLLM's price list for package money.
package prices

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/textfile"
)

// maxListBytes is ten times the list's size in LiteLLM 1.115.
const maxListBytes = 64 << 20

// New returns the prices command.
func New(p *cli.Process) *cobra.Command {
	cmd := p.Group(&cobra.Command{
		Use:     "prices",
		Short:   "Generate an LLM price file",
		Example: "  noria prices import model_prices_and_context_window.json --provider openai,anthropic > prices.yaml",
	})
	cmd.AddCommand(newImport(p))
	return cmd
}

func newImport(p *cli.Process) *cobra.Command {
	var c importOptions
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Convert LiteLLM's price list",
		Long: `Converts LiteLLM's model_prices_and_context_window.json and prints a price file for a policy's prices.file. Skipped models
and fields are listed on standard error. Nothing is downloaded. Verify the result against your provider's prices.

--provider strips LiteLLM's provider prefix from names such as gemini/gemini-2.5-pro, to match the provider's own API.
If two providers share a model name, the first wins.`,
		Example: `  noria prices import model_prices_and_context_window.json --provider openai,anthropic > prices.yaml
  noria prices import model_prices_and_context_window.json --model "gpt-5*" --auto-tier priority`,
		Args: cli.ExactArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := readList(args[0])
			if err != nil {
				return cli.Usagef("%w", err)
			}
			return c.convert(all, p.Stdout, p.Stderr)
		},
	}
	own := cli.Section{Flags: cmd.Flags(), Name: "import"}
	own.Add("provider", "provider", "`PROVIDERS` to import, by litellm_provider name (default: all)",
		&cli.List{To: &c.providers, Parse: cli.Text, Kind: "names"})
	own.Add("model", "model", "`MODELS` to import; a trailing * matches any suffix (default: all)",
		&cli.List{To: &c.models, Parse: cli.Text, Kind: "names"})
	own.Add("auto-tier", "auto_tier", "your account's default service `TIER`, such as priority", cli.Of(&c.autoTier, "tier", "", cli.Text))
	return cmd
}

// An entry is one model in LiteLLM's list. Numbers are json.Number.
type entry map[string]any

func (e entry) text(field string) string {
	s, _ := e[field].(string)
	return s
}

// provider returns "" if the name is missing or invalid.
func (e entry) provider() string {
	if name := strings.TrimSpace(e.text("litellm_provider")); !strings.Contains(name, " ") {
		return name
	}
	return ""
}

// sampleEntry is the entry of LiteLLM's list that documents its fields.
const sampleEntry = "sample_spec"

// readList returns all entries, even invalid ones, with aliases resolved.
func readList(path string) (map[string]entry, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxListBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxListBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB", path, maxListBytes>>20)
	}
	all, err := parseList(string(textfile.UTF8(text)))
	if err != nil {
		return nil, fmt.Errorf("%s: %w; expected LiteLLM's model_prices_and_context_window.json", path, err)
	}
	return all, nil
}

func parseList(text string) (map[string]entry, error) {
	var root any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&root); err != nil {
		at := len(text)
		if syntax, is := errors.AsType[*json.SyntaxError](err); is {
			at = min(at, int(syntax.Offset))
		}
		return nil, fmt.Errorf("line %d is not valid JSON: %w", 1+strings.Count(text[:at], "\n"), err)
	}
	if d.More() {
		return nil, errors.New("unexpected data after the list")
	}
	listed, _ := root.(map[string]any)
	all, hasModel := map[string]entry{}, false
	for name, v := range listed {
		e, _ := v.(map[string]any)
		if target := entry(e).text("alias_of"); target != "" && entry(e).provider() == "" {
			e, _ = listed[target].(map[string]any)
		}
		if name != sampleEntry {
			all[name], hasModel = e, hasModel || entry(e).provider() != ""
		}
	}
	if !hasModel {
		return nil, errors.New("no entry has litellm_provider")
	}
	return all, nil
}
