package strict

import (
	"bytes"
	"errors"
	"sort"
	"strings"
)

// Files are files that are parsed as one. The line numbers of each file continue those of the previous one.
type Files []Source

// A Source is one of the files.
type Source struct {
	Name  string
	Above int // number of lines in the previous files
}

// At returns the name of the file with the given line, and the line's number in that file. Line 0 stands for all files
// together, and belongs to the first Source.
func (f Files) At(line int) (name string, number int) {
	i := max(0, sort.Search(len(f), func(i int) bool { return f[i].Above >= line })-1)
	return f[i].Name, max(0, line-f[i].Above)
}

// ParseFiles is Parse for the files in a folder, with the given names and texts. It merges mappings and appends lists
// at the top level and one level below. At deeper levels, a name must not occur in two files. Positions in the Node and
// in errors have line numbers of the returned Files.
func ParseFiles(folder string, names []string, texts [][]byte) (Files, *Node, error) {
	all, root, above := Files{{Name: folder}}, &Node{}, 0
	var wrong []error
	for i, text := range texts {
		all = append(all, Source{names[i], above})
		part, err := Parse(text)
		wrong = append(wrong, shiftedErrors(err, above)...)
		if err == nil {
			part.shiftLines(above)
			wrong = append(wrong, all.mergeField(Field{Value: root, Line: root.Line}, Field{Value: part, Line: part.Line, Column: part.Column}, nil)...)
		}
		above += bytes.Count(text, []byte("\n")) + bytes.Count(text, []byte("\r")) + 1 // the parser counts both as line ends
	}
	if len(wrong) > maxWrong {
		wrong = wrong[:maxWrong]
	}
	return all, root, errors.Join(wrong...)
}

// shiftedErrors returns the errors that err joins, with their line numbers increased by the given amount.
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

// shiftLines increases the line numbers in n by the given amount.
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

// mergeField adds the content of the second field to the first. Both are at path. It returns errors about duplicates.
func (f Files) mergeField(have, more Field, path []string) (wrong []error) {
	n := have.Value
	switch kind := more.Value.Kind; {
	case kind == Empty:
		return nil
	case n.Kind == Empty:
		*n = *more.Value
		return nil
	case n.Kind == List && kind == List:
		n.Items = append(n.Items, more.Value.Items...)
		return nil
	case n.Kind != Mapping || kind != Mapping || len(path) > 1:
		name, line := f.At(have.Line)
		what := "the file"
		if len(path) > 0 {
			what = Cut(strings.Join(path, "."))
		}
		return []error{more.Errorf("%s is already defined at %s:%d; define it in only one file", what, name, line)}
	}
	index := make(map[string]int, len(n.Fields))
	for i, field := range n.Fields {
		index[field.Name] = i
	}
	for _, field := range more.Value.Fields {
		i, ok := index[field.Name]
		if !ok {
			n.Fields = append(n.Fields, field)
			continue
		}
		wrong = append(wrong, f.mergeField(n.Fields[i], field, append(path, Clip(field.Name)))...)
	}
	return wrong
}
