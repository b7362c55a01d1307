package commands

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/transport/rls/descriptors"
	"github.com/noriahq/noria/transport/watch"
)

// checkRules checks the rules in f. If they are valid, it prints the domain and the number of limits of each file.
func checkRules(p *cli.Process, f settings.RulesFolder, out *cli.Output) error {
	read, err := f.Read()
	if err != nil {
		return err
	}
	_, left, err := watch.List(f.Dir, f.Ignore...)
	if err != nil {
		return err
	}
	data := checkedRules{Folder: f.Dir}
	data.Domains, data.Limits = read.Count()
	for _, part := range read.Parts() {
		data.Files = append(data.Files, checkedFile{File: f.Inside(part.File), Domain: part.Domain, Limits: part.Limits})
	}
	for _, path := range left {
		data.Left = append(data.Left, f.Inside(path))
	}
	for _, why := range read.LeftOut() {
		var foreign *descriptors.Error
		if errors.As(why, &foreign) {
			data.Left = append(data.Left, f.Inside(foreign.File))
		}
	}
	slices.Sort(data.Left)
	return out.Print(p.Stdout, data, data.text)
}

// checkedRules is the output of config check for a folder of valid rules.
type checkedRules struct {
	Folder  string        `json:"folder"`
	Domains int           `json:"domains"`
	Limits  int           `json:"limits"`
	Files   []checkedFile `json:"files"`
	Left    []string      `json:"left_out,omitempty"`
}

// checkedFile describes one file of valid rules.
type checkedFile struct {
	File   string `json:"file"`
	Domain string `json:"domain"`
	Limits int    `json:"limits"`
}

// text writes c for people.
func (c checkedRules) text(w io.Writer) {
	fmt.Fprintf(w, "%s is valid: %s with %s\n", c.Folder, cli.Plural(c.Domains, "domain"), cli.Plural(c.Limits, "limit"))
	rows := []string{cli.Row("FILE", "DOMAIN", "LIMITS")}
	for _, f := range c.Files {
		rows = append(rows, cli.Row(cli.Printable(f.File), cli.Printable(f.Domain), f.Limits))
	}
	cli.Table(w, rows...)
	if len(c.Left) > 0 {
		fmt.Fprintf(w, "ignored: %s\n", cli.Printable(strings.Join(c.Left, ", ")))
	}
}
