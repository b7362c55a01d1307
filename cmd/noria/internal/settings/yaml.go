package settings

import (
	"errors"
	"slices"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A Setting is a field of a configuration file and its value.
type Setting struct {
	Field  string   // section and name: listen.api
	values []string // just one unless it is written as a list
	line   int      // line of the value, from 1
	column int
}

// A parsedConfig is a configuration split into settings and policy.
type parsedConfig struct {
	files    strict.Files
	Settings []Setting
	rules    *strict.Node // policy sections, or nil
}

// ParseConfig parses c and joins all errors. p.files is set even on error.
func ParseConfig(c ConfigText) (p parsedConfig, err error) {
	var root *strict.Node
	if len(c.Texts) == 1 {
		p.files = strict.Files{{Name: c.Files[0]}}
		root, err = strict.Parse(c.Texts[0])
	} else {
		p.files, root, err = strict.ParseFiles(c.Path, c.Files, c.Texts)
	}
	if err != nil {
		return p, err
	}
	sections, err := mapping(root, "the file")
	if err != nil {
		return p, err
	}
	var errs []error
	for _, s := range sections {
		if slices.Contains(policy.Sections(), s.Name) {
			if p.rules == nil {
				p.rules = &strict.Node{Kind: strict.Mapping, Line: root.Line, Column: root.Column}
			}
			p.rules.Fields = append(p.rules.Fields, s)
			continue
		}
		fields, err := sectionOf(s)
		p.Settings, errs = append(p.Settings, fields...), append(errs, err)
	}
	return p, errors.Join(errs...)
}

// mapping returns the fields of n, called what in errors. An empty node is valid, because all
// fields may be commented out.
func mapping(n *strict.Node, what string) ([]strict.Field, error) {
	if n.Kind != strict.Mapping && n.Kind != strict.Empty {
		return nil, n.Errorf("%s is %s, expected a mapping such as\n  listen:\n    api: 127.0.0.1:8083", what, n.Is())
	}
	return n.Fields, nil
}

func sectionOf(s strict.Field) ([]Setting, error) {
	if s.Name == "keys" && s.Value.Kind == strict.List {
		return nil, s.Errorf("keys is a list, so this looks like an API key file: reference it with identities.keys.file, and keep it out of the --config directory")
	}
	if near := nearest.To(s.Name, policy.Sections(), 3); near != "" {
		return nil, s.Errorf("unknown section %s, did you mean %s?", strict.Clip(s.Name), near)
	}
	entries, err := mapping(s.Value, "section "+strict.Clip(s.Name))
	if err != nil {
		return nil, err
	}
	var errs []error
	fields := make([]Setting, 0, len(entries))
	for _, f := range entries {
		one := Setting{Field: s.Name + "." + f.Name, line: f.Line, column: f.Column}
		if !strict.IsName(f.Name) || f.Value.Kind == strict.Empty && !isSetting(one.Field) { // may be part of a value with a comma
			errs = append(errs,
				f.Errorf("section %s has a malformed field (not shown): use NAME: VALUE, and quote values that contain commas",
					strict.Clip(s.Name)))
			continue
		}
		if one.values, err = valuesOf(one.Field, f); err != nil {
			errs = append(errs, err)
			continue
		}
		if len(one.values) == 1 && f.Value.Line > 0 {
			one.line, one.column = f.Value.Line, f.Value.Column
		}
		fields = append(fields, one)
	}
	return fields, errors.Join(errs...)
}

func isSetting(field string) bool {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	Add(flags, new(Settings))
	return FileFlags(flags)[field] != nil
}

func valuesOf(field string, f strict.Field) ([]string, error) {
	nodes := []*strict.Node{f.Value}
	switch f.Value.Kind {
	case strict.Empty:
		return nil, f.Errorf("%s has no value", strict.Clip(field))
	case strict.List:
		nodes = f.Value.Items
	default:
	}
	values := make([]string, len(nodes))
	for i, v := range nodes {
		if v.Kind != strict.Scalar {
			return nil, v.Errorf("%s is %s, expected one value", strict.Clip(field), v.Is())
		}
		values[i] = v.Text
	}
	return values, nil
}
