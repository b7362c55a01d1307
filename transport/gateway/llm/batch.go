package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
)

// batchPurpose is the purpose of files with the requests of a batch, in OpenAI's API and compatible ones.
const batchPurpose = "batch"

// A batchLine is one request in such a file.
type batchLine struct {
	URL  string          `json:"url"` // missing in Mistral's files
	Body json.RawMessage `json:"body"`
}

// readBatch returns one call with the totals of all requests in the files of a form. They are charged by their estimate when
// the file is uploaded, because the call that starts the batch has only the ID of the file. Errors are *RequestError.
func readBatch(s Style, parts *multipart.Reader, o Options) (Call, error) {
	all := Call{Endpoint: Generation, Background: true, Stated: true, CharsPerToken: o.CharsPerToken}
	for {
		part, err := parts.NextPart()
		switch {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return Call{}, &RequestError{Reason: err.Error()}
		case part.FileName() == "":
			continue
		}
		text, err := io.ReadAll(part)
		if err != nil {
			return Call{}, &RequestError{Reason: err.Error()}
		}
		number := 0
		for line := range bytes.Lines(text) {
			number++
			if len(bytes.TrimSpace(line)) == 0 {
				continue
			}
			if err := all.addLine(s, line, o); err != nil {
				return Call{}, &RequestError{Reason: fmt.Sprintf("line %d of the batch: %v", number, err), Param: formFiles}
			}
		}
	}
}

// addLine adds the request in one line of a batch to c.
func (c *Call) addLine(s Style, line []byte, o Options) error {
	one := batchLine{URL: "/v1/chat/completions"}
	if err := json.Unmarshal(line, &one); err != nil {
		return err
	}
	call, _, err := ReadCall(s, one.URL, one.Body, o)
	if err != nil {
		return err
	}
	if c.Model != "" && call.Model != c.Model {
		return errSeveralModels
	}
	c.Model = call.Model
	c.Prompt, c.MaxOutput = addCapped(c.Prompt, call.Prompt), addCapped(c.MaxOutput, call.MaxOutput)
	c.Stated = c.Stated && call.Stated
	return nil
}

// errSeveralModels is returned for a batch with requests for several models. Such a batch is refused because only the limits
// of one model would be applied to it.
var errSeveralModels = errors.New("the requests are for several models, want a batch for each model")
