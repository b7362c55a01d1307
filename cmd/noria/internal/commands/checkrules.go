package commands

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/watch"
)

// checkRules validates an Envoy rule directory and prints a summary per file.
func checkRules(p *cli.Process, f settings.RLS, out *cli.Output) error {
	read, err := f.Read()
	if err != nil {
		return err
	}
	_, ignored, err := watch.List(f.Dir, f.Ignore...)
	if err != nil {
		return err
	}
	data := rulesSummary{Dir: f.Dir}
	data.Domains, data.Limits = read.Count()
	for _, part := range read.Parts() {
		data.Files = append(data.Files, ruleFileSummary{File: f.Rel(part.File), Domain: part.Domain, Limits: part.Limits})
	}
	for _, path := range ignored {
		data.Ignored = append(data.Ignored, f.Rel(path))
	}
	for _, why := range read.LeftOut() {
		if foreign, ok := errors.AsType[*descriptors.Error](why); ok {
			data.Ignored = append(data.Ignored, f.Rel(foreign.File))
		}
	}
	slices.Sort(data.Ignored)
	return out.Print(p.Stdout, data, data.text)
}

type rulesSummary struct {
	Dir     string            `json:"folder"`
	Domains int               `json:"domains"`
	Limits  int               `json:"limits"`
	Files   []ruleFileSummary `json:"files"`
	Ignored []string          `json:"left_out,omitempty"`
}

type ruleFileSummary struct {
	File   string `json:"file"`
	Domain string `json:"domain"`
	Limits int    `json:"limits"`
}

func (c rulesSummary) text(w io.Writer) {
	fmt.Fprintf(w, "%s is valid: %s with %s\n", c.Dir, cli.Plural(c.Domains, "domain"), cli.Plural(c.Limits, "limit"))
	rows := []string{cli.Row("FILE", "DOMAIN", "LIMITS")}
	for _, f := range c.Files {
		rows = append(rows, cli.Row(cli.Printable(f.File), cli.Printable(f.Domain), f.Limits))
	}
	cli.Table(w, rows...)
	if len(c.Ignored) > 0 {
		fmt.Fprintf(w, "ignored: %s\n", cli.Printable(strings.Join(c.Ignored, ", ")))
	}
}
