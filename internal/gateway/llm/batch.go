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

// A BatchRole is a request's role in a file-based batch. The call that runs the batch has only file
// IDs, so estimates must be remembered from the uploads.
type BatchRole uint8

// The roles.
const (
	NoBatch     BatchRole = iota
	UploadsFile           // Call estimates the file; Result.File is its ID
	UploadsPart           // Call estimates one part of the upload Files[0]
	JoinsParts            // the upload Files[0] becomes the file Result.File
	RunsFiles             // runs Files, which Call does not estimate
)

// maxFiles is per batch.
const maxFiles = 100

// batchPurpose marks batch files in OpenAI-compatible APIs.
const batchPurpose = "batch"

// A batchLine is one request in such a file.
type batchLine struct {
	URL  string          `json:"url"` // missing in Mistral's files
	Body json.RawMessage `json:"body"`
}

// readBatch sums the requests in a form's files. Errors are *RequestError.
func readBatch(s Style, role BatchRole, path string, parts *multipart.Reader, o Options) (Request, error) {
	all := Request{
		Endpoint: Generation, Background: true, Stated: true, CharsPerToken: o.CharsPerToken, Batch: role,
		path: path, cost: free,
	}
	for {
		part, err := parts.NextPart()
		switch {
		case errors.Is(err, io.EOF) && role == UploadsPart && all.Prompt+all.MaxOutput == 0:
			return Request{CharsPerToken: o.CharsPerToken, path: path, cost: free}, nil // another kind of file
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

// addPart handles an upload part, which may be any file split at any byte. It skips other lines,
// and counts a truncated last line as average.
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
	q.Tools.add(call.Tools)
	q.Prompt, q.MaxOutput = addCapped(q.Prompt, call.Prompt), addCapped(q.MaxOutput, call.MaxOutput)
	q.Stated = q.Stated && call.Stated
	return nil
}

// readFiles reads one file ID or a list.
func (r *requestParser) readFiles(param string) {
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
	// errSeveralModels rejects mixed batches, because an estimate uses one model's weights.
	errSeveralModels = errors.New("the requests use several models; send one batch per model")

	errNoRequest = errors.New("the line is not a request")
)
