package billing

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
)

// These bound each account's model list.
const (
	maxModelList  = 8 << 20 // bytes
	modelListWait = 10 * time.Second
)

var errLongModelList = errors.New("the model list exceeds 8 MiB")

// listModels leaves out the accounts that fail. If all do, it returns the result of the last.
func (l lookup) listModels(r *http.Request, accounts []*upstream.Server) (res *http.Response, err error) {
	var list modelList
	for _, u := range accounts {
		var body []byte
		if res, body, err = l.readList(u, r); err == nil && res.StatusCode == http.StatusOK {
			list.add(res, body, &u.Upstream, l.mc.rules.policy)
		}
	}
	if list.first == nil {
		return res, err
	}
	return list.response()
}

// readList returns a response whose body is in memory.
func (l lookup) readList(u *upstream.Server, r *http.Request) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(r.Context(), modelListWait)
	defer cancel()
	r = r.Clone(ctx)
	r.Header.Del("If-None-Match")
	r.Header.Del("If-Modified-Since")
	res, err := l.sendTo(u, r)
	if err != nil {
		return nil, nil, err
	}
	body, err := readCatalog(res)
	if err != nil {
		return nil, nil, err
	}
	buffered := *res
	buffered.Body, buffered.Request = io.NopCloser(bytes.NewReader(body)), res.Request.WithContext(context.WithoutCancel(ctx))
	return &buffered, body, nil
}

// readCatalog closes the body of res.
func readCatalog(res *http.Response) ([]byte, error) {
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxModelList+1))
	if err != nil || len(body) > maxModelList {
		return nil, cmp.Or(err, errLongModelList)
	}
	return body, nil
}

// withModelName renames the model that res describes.
func withModelName(res *http.Response, name string) (*http.Response, error) {
	body, err := readCatalog(res)
	if err != nil {
		return nil, err
	}
	return withBody(res, renameEntry(body, name)), nil
}

// renameEntry returns a model's description under another name. It leaves other text unchanged.
func renameEntry(entry json.RawMessage, name string) json.RawMessage {
	var fields map[string]json.RawMessage
	if json.Unmarshal(entry, &fields) != nil || fields == nil {
		return entry
	}
	key := "id"
	if fields[key] == nil {
		key = "name"
	}
	if bytes.HasPrefix(fields[key], []byte(`"models/`)) {
		name = "models/" + name
	}
	fields[key], _ = json.Marshal(name) // a string never fails
	renamed, _ := json.Marshal(fields)  // nor does JSON that was just parsed
	return renamed
}

// A modelList is the first account's list, with the models of the others appended.
type modelList struct {
	first  *http.Response
	fields map[string]json.RawMessage // of its body
	key    string                     // of the models among them
	models []json.RawMessage
	seen   map[string]bool
}

// add appends the models that u serves, under the clients' names. It ignores a body that is not a list.
func (m *modelList) add(res *http.Response, body []byte, u *policy.Upstream, p *policy.Policy) {
	var fields map[string]json.RawMessage
	var models []json.RawMessage
	key := "data"
	if json.Unmarshal(body, &fields) == nil && fields[key] == nil {
		key = "models" // Gemini and Cohere
	}
	if json.Unmarshal(fields[key], &models) != nil {
		return
	}
	if m.first == nil {
		*m = modelList{res, fields, key, []json.RawMessage{}, map[string]bool{}}
	}
	byName := map[string]json.RawMessage{}
	for _, entry := range models {
		var model struct{ ID, Name string }
		_ = json.Unmarshal(entry, &model) // an entry without a name is dropped
		id := cmp.Or(model.ID, strings.TrimPrefix(model.Name, "models/"))
		byName[id] = entry
		if canonical := p.ModelName(id); id != "" && (u.Serves(id) || u.Serves(canonical)) && u.OwnName(id, canonical) == id {
			m.addEntry(id, entry)
		}
	}
	for _, name := range u.Models {
		if own := u.OwnNames[name]; own != "" && !strings.HasSuffix(name, "*") {
			entry := byName[own]
			if entry == nil { // Azure lists no deployments
				entry = blankEntry(key)
			}
			m.addEntry(name, renameEntry(entry, name))
		}
	}
}

// blankEntry returns an entry for the list in the field key.
func blankEntry(key string) json.RawMessage {
	if key == "models" {
		return json.RawMessage(`{"name":"models/"}`)
	}
	return json.RawMessage(`{"id":"","object":"model"}`)
}

func (m *modelList) addEntry(name string, entry json.RawMessage) {
	if !m.seen[name] {
		m.models, m.seen[name] = append(m.models, entry), true
	}
}

func (m *modelList) response() (_ *http.Response, err error) {
	if m.fields[m.key], err = json.Marshal(m.models); err != nil {
		return nil, err
	}
	body, err := json.Marshal(m.fields)
	if err != nil {
		return nil, err
	}
	return withBody(m.first, body), nil
}

func withBody(res *http.Response, body []byte) *http.Response {
	res.Body, res.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	res.Header.Set("Content-Length", strconv.Itoa(len(body)))
	res.Header.Del("Etag")
	res.Header.Del("Last-Modified")
	return res
}
