package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"mime/multipart"
	"net/url"
	"slices"
	"strings"
)

// formFiles stands for all file fields of a form.
const formFiles = "file"

// A formBody is a multipart or URL-encoded form.
type formBody struct {
	boundary string       // empty if URL-encoded
	fields   bytes.Buffer // JSON, each with a trailing comma
	files    int
	seconds  int64 // the duration of the files, if they are audio
	purpose  string
}

// readForm returns nil if body is not a form. It checks the bytes too, because curl labels JSON as
// a form by default.
func readForm(contentType string, body []byte) (*formBody, error) {
	kind, params, _ := mime.ParseMediaType(contentType) // invalid means not a form
	f := &formBody{}
	var err error
	switch {
	case kind == "multipart/form-data":
		f.boundary = params["boundary"]
		err = f.readParts(f.partsOf(body))
	case kind == "application/x-www-form-urlencoded" && len(body) > 0 && !bytes.ContainsFunc(body, notInForm):
		err = f.readValues(string(body))
	default:
		return nil, nil
	}
	if err != nil {
		return nil, &RequestError{Reason: "the form body does not match its Content-Type: " + err.Error()}
	}
	return f, nil
}

// notInForm reports whether r has to be escaped in a URL-encoded form.
func notInForm(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`"{}[]<>\^`+"`", r) }

func (f *formBody) partsOf(body []byte) *multipart.Reader {
	return multipart.NewReader(bytes.NewReader(body), f.boundary)
}

func (f *formBody) readParts(parts *multipart.Reader) error {
	for {
		part, err := parts.NextPart()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if part.FileName() != "" {
			f.files++
			f.seconds += audioSeconds(part)
			continue
		}
		text, err := io.ReadAll(part)
		if err != nil {
			return err
		}
		f.addField(part.FormName(), string(text))
	}
}

func (f *formBody) readValues(text string) error {
	values, err := url.ParseQuery(text)
	for name, texts := range values {
		for _, text := range texts {
			f.addField(name, text)
		}
	}
	return err
}

func (f *formBody) addField(name, text string) {
	if name == "purpose" {
		f.purpose = text
	}
	f.fields.Write(quoteJSON(strings.TrimSuffix(name, "[]")))
	f.fields.WriteByte(':')
	f.fields.Write(quoteJSON(text))
	f.fields.WriteByte(',')
}

// toJSON converts f for the JSON parser: fields become strings, and formFiles has an element per file.
func (f *formBody) toJSON() []byte {
	files := strings.TrimSuffix(strings.Repeat(`{"file_data":""},`, f.files), ",")
	return slices.Concat([]byte{'{'}, f.fields.Bytes(), quoteJSON(formFiles), []byte(":["+files+"]}"))
}

func quoteJSON(text string) []byte {
	quoted, err := json.Marshal(text)
	if err != nil {
		return []byte(`""`) // unreachable
	}
	return quoted
}
