package target

import (
	"bytes"
	"io"
	"net/http"

	"github.com/noriahq/noria/internal/policy"
)

// ReadForm returns the methods that the beginning of r's form names. It replaces r.Body by a reader
// with the same content and error, so the search itself never fails a request.
func ReadForm(r *http.Request) []string {
	methods, consumed, err := policy.FormMethods(r.Header, r.Body)
	rest := io.Reader(r.Body)
	if err != nil {
		rest = failedReader{err}
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(consumed), rest), r.Body}
	return methods
}

type failedReader struct{ err error }

// Read implements io.Reader.
func (r failedReader) Read([]byte) (int, error) { return 0, r.err }
