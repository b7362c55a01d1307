package descriptors

import "bytes"

// A document is one YAML document of a file.
type document struct {
	text  []byte
	above int // number of lines in the file before the document
}

// maxDocuments is the maximum number of documents in a file. The text after them is read as one document, which is an
// error if it has several.
const maxDocuments = 1000

// splitDocuments splits a file into its documents, without empty ones. It returns at least one. It looks only at the
// beginning of each line, because no YAML value can contain a line that begins a document.
func splitDocuments(text []byte) []document {
	if whyNotText(text) != "" {
		return []document{{text: text}}
	}
	var (
		all  []document
		next document
		from = 0 // where next begins
		line = 0
	)
	end := func(at int) {
		if next.text = text[from:at]; !isBlank(next.text) {
			all = append(all, next)
		}
		next, from = document{above: line}, at
	}
	for at := 0; at < len(text); line++ {
		if at > from && beginsDocument(text[at:]) && len(all) < maxDocuments {
			end(at)
		}
		length := bytes.IndexByte(text[at:], '\n') + 1
		if length == 0 {
			break
		}
		at += length
	}
	end(len(text))
	if all == nil {
		return []document{{text: text}}
	}
	return all
}

// beginsDocument reports whether the first line of text begins a document.
func beginsDocument(text []byte) bool {
	rest, ok := bytes.CutPrefix(text, []byte("---"))
	return ok && (len(rest) == 0 || bytes.IndexByte([]byte(" \t\r\n"), rest[0]) >= 0)
}

// isBlank reports whether text contains only comments, directives and document markers.
func isBlank(text []byte) bool {
	for line := range bytes.Lines(text) {
		if beginsDocument(line) {
			line = line[3:]
		}
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' && line[0] != '%' && !bytes.Equal(line, []byte("...")) {
			return false
		}
	}
	return true
}
