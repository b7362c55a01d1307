package strict

import (
	"bytes"
	"errors"
	"sort"
	"strings"
)

// Files are parsed as one, with continuous line numbers.
type Files []Source

// A Source is one of the files.
type Source struct {
	Name  string
	Above int // number of lines in the previous files
}

// At maps a combined line number to a file and line. Line 0 means all files and maps to the first Source.
func (f Files) At(line int) (name string, number int) {
	i := max(0, sort.Search(len(f), func(i int) bool { return f[i].Above >= line })-1)
	return f[i].Name, max(0, line-f[i].Above)
}

// ParseFiles is Parse for the files of a directory. It merges mappings and concatenates lists in
// the top two levels; deeper names must not repeat across files. Use Files.At to resolve line
// numbers.
func ParseFiles(dir string, names []string, texts [][]byte) (Files, *Node, error) {
	all, root, above := Files{{Name: dir}}, &Node{}, 0
	var errs []error
	for i, text := range texts {
		all = append(all, Source{names[i], above})
		part, err := Parse(text)
		errs = append(errs, shiftedErrors(err, above)...)
		if err == nil {
			part.shiftLines(above)
			errs = append(errs,
				all.mergeField(Field{Value: root, Line: root.Line}, Field{Value: part, Line: part.Line, Column: part.Column}, nil)...)
		}
		above += bytes.Count(text, []byte("\n")) + bytes.Count(text, []byte("\r")) + 1 // the parser counts both as line ends
	}
	if len(errs) > maxErrors {
		errs = errs[:maxErrors]
	}
	return all, root, errors.Join(errs...)
}

// shiftedErrors splits err and adds lines to each position.
func shiftedErrors(err error, lines int) []error {
	if err == nil {
		return nil
	}
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	for i, err := range all {
		if at, ok := errors.AsType[*Error](err); ok {
			all[i] = &Error{Line: lines + max(1, at.Line), Column: max(1, at.Column), Err: at.Err}
		}
	}
	return all
}

func (n *Node) shiftLines(lines int) {
	if n.Line > 0 {
		n.Line += lines
	}
	for _, item := range n.Items {
		item.shiftLines(lines)
	}
	for i := range n.Fields {
		n.Fields[i].Line += lines
		n.Fields[i].Value.shiftLines(lines)
	}
}

// mergeField merges src into dst and returns errors for duplicates.
func (f Files) mergeField(dst, src Field, path []string) (errs []error) {
	n := dst.Value
	switch kind := src.Value.Kind; {
	case kind == Empty:
		return nil
	case n.Kind == Empty:
		*n = *src.Value
		return nil
	case n.Kind == List && kind == List:
		n.Items = append(n.Items, src.Value.Items...)
		return nil
	case n.Kind != Mapping || kind != Mapping || len(path) > 1:
		name, line := f.At(dst.Line)
		what := "the file"
		if len(path) > 0 {
			what = Cut(strings.Join(path, "."))
		}
		return []error{src.Errorf("%s is already defined at %s:%d; define it in only one file", what, name, line)}
	}
	index := make(map[string]int, len(n.Fields))
	for i, field := range n.Fields {
		index[field.Name] = i
	}
	for _, field := range src.Value.Fields {
		i, ok := index[field.Name]
		if !ok {
			n.Fields = append(n.Fields, field)
			continue
		}
		errs = append(errs, f.mergeField(n.Fields[i], field, append(path, Clip(field.Name)))...)
	}
	return errs
}
