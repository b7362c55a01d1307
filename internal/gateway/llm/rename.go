package llm

import (
	"bytes"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
)

// ModelSites are the places where a request's body names its model. The zero value has none.
type ModelSites struct {
	spans  []modelSpan // in order
	encode func(name string) string
}

type modelSpan struct {
	begin, end int
	prefix     string // of a resource name, such as models/
}

// FindModel locates q.Model in the headers and body that Inspect has read q from. It does not look
// inside uploaded files.
func (q *Request) FindModel(h http.Header, body []byte) ModelSites {
	body = body[q.Edit.Skip:]
	switch kind, params, _ := mime.ParseMediaType(h.Get("Content-Type")); { // invalid means not a form
	case kind == "multipart/form-data":
		return ModelSites{modelParts(body, params["boundary"]), func(name string) string { return name }}
	case startsObject(body):
		return ModelSites{modelFields(body, q.Model), func(name string) string { return string(quoteJSON(name)) }}
	case kind == "application/x-www-form-urlencoded":
		return ModelSites{modelValues(string(body), q.Model), url.QueryEscape}
	}
	return ModelSites{}
}

// Edits returns the changes that name another model, in order. They use the same offsets as
// Request.Edit, and overlap neither it nor Request.MaximumEdit.
func (s ModelSites) Edits(model string) (all []Edit) {
	for _, span := range s.spans {
		all = append(all, Edit{At: span.begin, Over: span.end - span.begin, Text: s.encode(span.prefix + model)})
	}
	return all
}

// modelFields searches the top level of a JSON object, and the requests that batches and token counts contain.
func modelFields(body []byte, model string) (spans []modelSpan) {
	o, isValid := readOutline(body)
	if !isValid {
		return nil
	}
	c := &cursor{text: body, long: o.long}
	var search func(name string, depth int)
	search = func(name string, depth int) {
		first, begin := c.peekByte(), c.at
		switch {
		case name == "model" && first == '"':
			prefix, ok := strings.CutSuffix(c.readText(), model)
			if ok && (prefix == "" || strings.HasSuffix(prefix, "models/")) {
				spans = append(spans, modelSpan{begin, c.at, prefix})
			}
		case depth > maxWalkDepth || depth > 0 && !containsRequests(name):
			c.readRaw()
		case first == '{':
			c.readObject(func(key string) { search(normalize(key), depth+1) })
		case first == '[':
			c.readArray(func() { search(name, depth+1) })
		default:
			c.readRaw()
		}
	}
	search("", 0)
	return spans
}

// containsRequests takes a normalized field name.
func containsRequests(name string) bool {
	switch name {
	case "requests", "request", "params", "batch", "inputconfig", "generatecontentrequest":
		return true
	}
	return false
}

// modelParts searches a multipart form.
func modelParts(body []byte, boundary string) (spans []modelSpan) {
	lines := &lineReader{text: body}
	for parts := multipart.NewReader(lines, boundary); ; {
		part, err := parts.NextRawPart()
		if err != nil {
			return spans
		}
		if begin := lines.at; strings.TrimSuffix(part.FormName(), "[]") == "model" && part.FileName() == "" {
			size, _ := io.Copy(io.Discard, part) // Inspect has read it
			spans = append(spans, modelSpan{begin: begin, end: begin + int(size)})
		}
	}
}

// A lineReader reads at most to the end of a line, so that its offset shows where a part's headers have ended.
type lineReader struct {
	text []byte
	at   int
}

func (r *lineReader) Read(p []byte) (int, error) {
	if r.at == len(r.text) {
		return 0, io.EOF
	}
	next := r.text[r.at:min(len(r.text), r.at+len(p))]
	if end := bytes.IndexByte(next, '\n'); end >= 0 {
		next = next[:end+1]
	}
	r.at += len(next)
	return copy(p, next), nil
}

// modelValues searches a URL-encoded form or a query.
func modelValues(text, model string) (spans []modelSpan) {
	at := 0
	for pair := range strings.SplitSeq(text, "&") {
		if values, _ := url.ParseQuery(pair); values.Get("model") == model || values.Get("deployment") == model { // an error leaves none
			spans = append(spans, modelSpan{begin: at + strings.IndexByte(pair, '=') + 1, end: at + len(pair)})
		}
		at += len(pair) + 1
	}
	return spans
}

// RenameModel changes the model from, which must not be empty, wherever the path or query of u names
// it. It preserves all other text, including escapes, unless empty or dot segments hide the name. Then
// the path is cleaned, as Inspect has read it.
func RenameModel(u *url.URL, from, to string) {
	spans := modelValues(u.RawQuery, from)
	for _, span := range slices.Backward(spans) {
		u.RawQuery = u.RawQuery[:span.begin] + url.QueryEscape(to) + u.RawQuery[span.end:]
	}
	clean := url.URL{Path: path.Clean(u.Path), RawPath: path.Clean(u.RawPath)}
	renameInPath(u, from, to)
	if renameInPath(&clean, from, to); path.Clean(u.Path) != path.Clean(clean.Path) {
		u.Path, u.RawPath = clean.Path, clean.RawPath
	}
}

// renameInPath changes the two places that findEndpoint may read: the last name, and the first deployment.
func renameInPath(u *url.URL, from, to string) {
	replace := func(at int) {
		escaped := u.EscapedPath()
		u.RawPath = escaped[:escapedLength(escaped, at)] + url.PathEscape(to) + escaped[escapedLength(escaped, at+len(from)):]
		u.Path = u.Path[:at] + to + u.Path[at+len(from):]
	}
	last := modelInPath(u.Path, from)
	if last < 0 {
		return
	}
	deployment, first := findDeployment(u.Path)
	replace(last)
	if deployment == from && first < last {
		replace(first)
	}
}

// modelInPath returns the last offset of model in the decoded path p, or -1.
func modelInPath(p, model string) int {
	for at := len(p) - len(model); at > 0; at-- {
		after, ok := strings.CutPrefix(p[at:], model)
		if !ok || p[at-1] != '/' {
			continue
		}
		if strings.HasPrefix(after, ":") { // a method, as in Google's APIs
			return at
		}
		for _, collection := range [...]string{"/deployments/", "/engines/", "/model/", "/models/"} {
			if hasSuffixFold(p[:at], collection) && (after == "" || after[0] == '/') {
				return at
			}
		}
	}
	return -1
}

// escapedLength returns how many bytes of an escaped path stand for its first n decoded ones.
func escapedLength(escaped string, n int) (length int) {
	for range n {
		if escaped[length] == '%' {
			length += 2
		}
		length++
	}
	return length
}
