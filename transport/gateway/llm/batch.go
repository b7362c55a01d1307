package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"slices"
)

// A BatchRole is the role of a request in a batch whose requests are in files. The call that runs a batch has only the IDs of
// its files, so their estimates have to be remembered from their uploads.
type BatchRole uint8

// The roles.
const (
	NoBatch     BatchRole = iota
	UploadsFile           // Call has the estimate of the file's requests, and Result.File has its ID
	UploadsPart           // Call has the estimate of the requests in a part of the upload Files[0]
	JoinsParts            // the upload Files[0] becomes the file Result.File
	RunsFiles             // the call runs the requests in Files; Call lacks their estimate
)

// maxFiles is the number of files that one batch may name.
const maxFiles = 100

// batchPurpose is the purpose of files with the requests of a batch, in OpenAI's API and compatible ones.
const batchPurpose = "batch"

// A batchLine is one request in such a file.
type batchLine struct {
	URL  string          `json:"url"` // missing in Mistral's files
	Body json.RawMessage `json:"body"`
}

// readBatch returns one request with the totals of all requests in the files of a form, which is sent to path. Errors are
// *RequestError.
func readBatch(s Style, role BatchRole, path string, parts *multipart.Reader, o Options) (Request, error) {
	all := Request{Call: Call{Endpoint: Generation, Background: true, Stated: true, CharsPerToken: o.CharsPerToken}, Batch: role, path: path, cost: free}
	for {
		part, err := parts.NextPart()
		switch {
		case errors.Is(err, io.EOF) && role == UploadsPart && all.Prompt+all.MaxOutput == 0:
			return Request{Call: Call{CharsPerToken: o.CharsPerToken}, path: path, cost: free}, nil // another kind of file
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return Request{}, &RequestError{Reason: err.Error()}
		case part.FileName() == "" && role == UploadsFile:
			continue
		}
		text, err := io.ReadAll(part)
		if err == nil && role == UploadsPart {
			all.Files = Segments(path)[1:2]
			err = all.addPart(s, text, o)
		} else if err == nil {
			err = all.addLines(s, text, o)
		}
		if err != nil {
			return Request{}, &RequestError{Reason: err.Error(), Param: formFiles}
		}
	}
}

// addLines adds the requests in text, the content of a file, to q.
func (q *Request) addLines(s Style, text []byte, o Options) error {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if err := q.addLine(s, line, o); err != nil {
			return fmt.Errorf("line %d of the batch: %w", number, err)
		}
	}
	return nil
}

// addPart adds the requests in text, a part of an upload, to q. The upload may be any kind of file, and is cut at any byte. So
// addPart skips lines that are not requests, and counts a line that goes on in the next part like an average one.
func (q *Request) addPart(s Style, text []byte, o Options) error {
	var whole int64
	for line := range bytes.Lines(text) {
		err := errNoRequest
		if bytes.Contains(line, []byte(`"body"`)) {
			err = q.addLine(s, line, o)
		}
		switch {
		case errors.Is(err, errSeveralModels):
			return err
		case err == nil:
			whole++
		case whole > 0 && !bytes.HasSuffix(line, []byte("\n")):
			q.Prompt, q.MaxOutput = addCapped(q.Prompt, q.Prompt/whole), addCapped(q.MaxOutput, q.MaxOutput/whole)
		}
	}
	return nil
}

// addLine adds the request in one line of a batch to q.
func (q *Request) addLine(s Style, line []byte, o Options) error {
	one := batchLine{URL: "/v1/chat/completions"}
	if err := json.Unmarshal(line, &one); err != nil {
		return err
	}
	call, err := inspectCall(s, one.URL, one.Body, o)
	if err != nil {
		return err
	}
	for _, name := range call.Models {
		if !slices.Contains(q.Models, name) {
			q.Models = append(q.Models, name)
		}
	}
	if q.Model != "" && call.Model != q.Model || len(q.Models) >= MaxModels {
		return errSeveralModels
	}
	q.Model = call.Model
	q.Prompt, q.MaxOutput = addCapped(q.Prompt, call.Prompt), addCapped(q.MaxOutput, call.MaxOutput)
	q.Stated = q.Stated && call.Stated
	return nil
}

// readFiles reads the ID of a file, or a list of them.
func (r *reader) readFiles(param string) {
	switch r.peekByte() {
	case '[':
		r.readArray(func() { r.readFiles(param) })
	case '"':
		id := unquoteJSON(r.readString())
		if len(r.files) < maxFiles {
			r.files = append(r.files, id)
		} else {
			r.setError(param, "the batch has more than %d files", maxFiles)
		}
	default:
		r.readRaw()
	}
}

var (
	// errSeveralModels is returned for a batch with requests for several models. Such a batch is refused because its estimate
	// would have the weights of one model.
	errSeveralModels = errors.New("the requests use several models; send one batch per model")

	errNoRequest = errors.New("the line is not a request")
)
