package strict

// A Kind is the kind of a Node.
type Kind uint8

// The kinds.
const (
	Empty   Kind = iota // nothing, null or ~
	Scalar              // a single value
	List                // a list of nodes
	Mapping             // named nodes, in file order
)

// A Node is a part of a parsed file.
type Node struct {
	Kind   Kind
	Text   string  // of a Scalar: the text as written, without quotes
	Items  []*Node // of a List
	Fields []Field // of a Mapping; names are unique

	Line, Column int // 1-based; 0 if not in the file
}

// A Field is a name with its value.
type Field struct {
	Name         string
	Value        *Node // never nil
	Line, Column int   // position of the name
}

// Is describes n for an error message. It hides scalars over 6 bytes, which may be misplaced secrets.
func (n *Node) Is() string {
	switch n.Kind {
	case Mapping:
		return "a mapping"
	case List:
		return "a list"
	case Scalar:
		if len(n.Text) > 6 {
			return "a string (not shown)"
		}
		return quoteShown(n.Text)
	default:
		return "empty"
	}
}

// Errorf returns an error at the position of n.
func (n *Node) Errorf(format string, args ...any) error {
	return errorAt(n.Line, n.Column, format, args...)
}

// Errorf returns an error at the position of f's name.
func (f Field) Errorf(format string, args ...any) error {
	return errorAt(f.Line, f.Column, format, args...)
}
