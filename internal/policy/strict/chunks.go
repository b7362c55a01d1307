package strict

import (
	"bytes"
	"slices"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// The parser needs about 90 bytes of memory per input byte, so large files are parsed in chunks and
// only the Nodes are kept. Large blocks are cut out, and their entries parsed later in small
// groups. A policy with 10,000 limits and routes then peaks at about 80 MB instead of 280 MB.

const (
	maxUnchunked     = 128 << 10 // bytes
	defaultChunkSize = 32 << 10  // bytes per group of entries; smaller blocks are not cut out
	maxChunkSize     = 1 << 20   // bytes
)

// A block is the indented text below a name.
type block struct {
	text       []byte
	lineOffset int
}

// parseRoot parses the file, splitting an oversized top level like a block.
func (t *converter) parseRoot(text []byte) (*Node, error) {
	if len(text) > maxChunkSize && !bytes.Contains(text[t.chunkSize/2:], []byte("\n---")) { // groups could hide a second document
		if rest, _ := t.cutBlocks(text, 0); len(rest) > maxChunkSize {
			return t.parseEntries(block{text: text}, 0), nil
		}
	}
	return t.parseChunk(text, 0, 0)
}

// parseChunk parses text, which follows lineOffset lines and is depth levels below the root.
func (t *converter) parseChunk(text []byte, lineOffset, depth int) (*Node, error) {
	var cut map[int]block
	if len(text) > t.chunkThreshold {
		text, cut = t.cutBlocks(text, lineOffset)
	}
	if len(text) > maxChunkSize {
		return nil, errorAt(lineOffset+1, 1,
			"the entry that starts here is longer than %d bytes: write lists and mappings on multiple lines, without brackets",
			maxChunkSize)
	}
	outer, outerCut := t.lineOffset, t.blocks
	t.lineOffset, t.blocks = lineOffset, cut
	defer func() { t.lineOffset, t.blocks = outer, outerCut }()
	file, err := parser.ParseBytes(text, 0)
	if err != nil {
		return nil, t.syntaxError(err, text)
	}
	var body ast.Node
	for _, doc := range file.Docs {
		switch {
		case doc.Body == nil || doc.Body.Type() == ast.CommentGroupType:
		case body != nil:
			return nil, t.errorAtNode(doc.Body, "a second document starts here; only one is allowed")
		default:
			body = doc.Body
		}
	}
	root := t.convert(body, depth)
	for line := range t.blocks { // the block does not follow a name
		return nil, errorAt(line, 1, "the lines below are not a valid value for this entry")
	}
	return root, nil
}

// cutBlocks replaces large blocks with empty lines, and returns them by their name's line number.
func (t *converter) cutBlocks(text []byte, lineOffset int) (rest []byte, blocks map[int]block) {
	blocks = map[int]block{}
	rest = make([]byte, 0, len(text)/8)
	line := lineOffset
	for len(text) > 0 {
		end := firstLineLen(text)
		end = min(end+1, len(text))
		head := text[:end]
		line++
		rest, text = append(rest, head...), text[end:]
		column, what := headColumn(head)
		if what == headOfText {
			end = blockLen(text, column)
			line += bytes.Count(text[:end], []byte("\n"))
			rest, text = append(rest, text[:end]...), text[end:]
		}
		if what != headOfBlock {
			continue
		}
		below := blockLen(text, column)
		if below <= t.chunkSize {
			continue
		}
		blocks[line] = block{text: text[:below], lineOffset: line}
		for range bytes.Count(text[:below], []byte("\n")) {
			rest, line = append(rest, '\n'), line+1
		}
		text = text[below:]
	}
	return rest, blocks
}

// Kinds of blocks that may follow a line.
const (
	headOfNothing = iota
	headOfBlock   // the value of a name
	headOfText    // lines of text after | or >
)

// headColumn returns the index of the name in line, and the kind of the block that follows the line.
func headColumn(line []byte) (column, below int) {
	for column < len(line) && line[column] == ' ' {
		column++
	}
	for bytes.HasPrefix(line[column:], []byte("- ")) {
		for column++; column < len(line) && line[column] == ' '; {
			column++
		}
	}
	name, behind, ok := bytes.Cut(line[column:], []byte(":"))
	if !ok || len(name) == 0 || bytes.ContainsAny(name, "\"'{}[]#&*!|>%@`,?") {
		return column, headOfNothing
	}
	value := bytes.TrimLeft(behind, " \t\r\n")
	switch {
	case len(value) == 0 || value[0] == '#' && len(value) < len(behind):
		return column, headOfBlock
	case value[0] == '|' || value[0] == '>':
		return column, headOfText
	}
	return column, headOfNothing
}

// blockLen returns the length of the leading block for a name at column: lines indented further,
// and list items at the same column.
func blockLen(text []byte, column int) int {
	size := 0
	for size < len(text) {
		end := min(size+firstLineLen(text[size:])+1, len(text))
		line := text[size:end]
		indent := indentOf(line)
		if indent <= column && !isBlankOrComment(line) && (indent < column || !isItem(line[indent:])) {
			break
		}
		size = end
	}
	return size
}

func indentOf(line []byte) int { return len(line) - len(bytes.TrimLeft(line, " ")) }

func isBlankOrComment(line []byte) bool {
	line = bytes.TrimSpace(line)
	return len(line) == 0 || line[0] == '#'
}

// isItem reports whether unindented text starts a list item.
func isItem(text []byte) bool {
	return bytes.HasPrefix(text, []byte("-")) && isBlank(text, 1)
}

// parseEntries parses b in chunks and merges them into one Node.
func (t *converter) parseEntries(b block, depth int) *Node {
	merged := &Node{}
	lines := map[string]int{} // line numbers of the names
	for _, p := range t.splitEntries(b) {
		part, err := t.parseChunk(p.text, p.lineOffset, depth)
		switch {
		case err != nil:
			t.addError(err)
			return merged
		case part.Kind == Empty:
			continue
		case merged.Kind == Empty:
			merged.Kind, merged.Line, merged.Column = part.Kind, part.Line, part.Column
		case merged.Kind != part.Kind || merged.Column != part.Column:
			t.addError(part.Errorf("this entry does not match those above it, which start in column %d", merged.Column))
			return merged
		}
		merged.Items = append(merged.Items, part.Items...)
		for _, f := range part.Fields {
			if line, twice := lines[f.Name]; twice {
				t.addError(duplicateError(f, line))
				continue
			}
			lines[f.Name] = f.Line
			merged.Fields = append(merged.Fields, f)
		}
		if part.Kind == Scalar {
			merged.Text = part.Text
		}
	}
	merged.Items, merged.Fields = slices.Clip(merged.Items), slices.Clip(merged.Fields)
	return merged
}

// splitEntries splits b between entries into chunks of about t.chunkSize bytes.
func (t *converter) splitEntries(b block) (parts []block) {
	column, from, line, at, items := -1, 0, b.lineOffset, b.lineOffset, false
	for i := 0; i < len(b.text); line++ {
		end := min(i+firstLineLen(b.text[i:])+1, len(b.text))
		if text := b.text[i:end]; !isBlankOrComment(text) {
			indent := indentOf(text)
			item := isItem(text[indent:])
			if column < 0 {
				column, items = indent, item
			}
			if i-from >= t.chunkSize && indent <= column && (items || !item) { // a list may have the same indentation as its name
				parts = append(parts, block{b.text[from:i], at})
				from, at = i, line
			}
		}
		i = end
	}
	return append(parts, block{b.text[from:], at})
}

func duplicateError(f Field, line int) error {
	return f.Errorf("duplicate name %s, first defined on line %d", quoteShown(f.Name), line)
}
