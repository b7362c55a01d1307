package descriptors

import "bytes"

// A document is one YAML document of a file.
type document struct {
	text       []byte
	lineOffset int
}

// maxDocuments limits a file. Any excess is read as one document, which fails if it holds several.
const maxDocuments = 1000

// splitDocuments returns the nonempty documents, or at least one. Scanning line starts suffices,
// because no YAML value can contain a document marker.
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
		next, from = document{lineOffset: line}, at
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
