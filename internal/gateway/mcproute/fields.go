package mcproute

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

const toolsCall = "tools/call"

// roleOf classifies a message as session maintenance (Upkeep), a notification (Signal) or a call.
// Calls count even without an ID, because some servers execute them.
func roleOf(method string, hasID bool) policy.Role {
	switch method {
	case "initialize", "server/discover", "ping", "logging/setLevel", // the session
		"tools/list", "prompts/list", "resources/list", "resources/templates/list", // discovery
		"resources/subscribe", "resources/unsubscribe", "subscriptions/listen", // subscriptions
		"tasks/get", "tasks/result", "tasks/list", "tasks/update", "tasks/cancel": // running calls
		return policy.Upkeep
	}
	if !hasID && strings.HasPrefix(method, "notifications/") {
		return policy.Signal
	}
	return policy.Call
}

func toolOf(params []byte) (string, error) {
	bad := &Error{Code: codeParams, Status: http.StatusBadRequest, Reason: "a tools/call request requires a tool name in params"}
	if len(params) == 0 || params[0] != '{' {
		return "", bad
	}
	f, err := readFields(params, "name")
	if err != nil {
		return "", err
	}
	name, err := textOf(f["name"])
	if err != nil || name == "" {
		return "", bad
	}
	return name, nil
}

// newDecoder reads text without copying it. Like encoding/json, it allows duplicate names and invalid
// UTF-8, since tool arguments are the server's concern.
func newDecoder(text []byte) *jsontext.Decoder {
	return jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// readFields extracts the named fields. It rejects duplicates and case variants, on which servers
// differ: a limit could count one tool while the server calls another.
func readFields(object []byte, names ...string) (map[string]json.RawMessage, error) {
	d := newDecoder(object)
	if t, err := d.ReadToken(); err != nil || t.Kind() != '{' {
		return nil, invalidMessage("a message is not a JSON object")
	}
	found := map[string]json.RawMessage{}
	for d.PeekKind() != '}' {
		t, err := d.ReadToken()
		if err != nil {
			return nil, invalidMessage("a message is not valid JSON: %v", err)
		}
		key := t.String()
		value, err := d.ReadValue()
		if err != nil {
			return nil, invalidMessage("a message is not valid JSON: %v", err)
		}
		i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, key) })
		if i < 0 {
			continue
		}
		if name := names[i]; name != key || found[name] != nil {
			return nil, invalidMessage("field %q appears twice in a message, or differs in case from %q", key, name)
		}
		end := int(d.InputOffset())
		found[key] = object[end-len(value) : end : end] // value is valid only until the next read
	}
	return found, nil
}

var errNotString = errors.New("not a string")

func textOf(value []byte) (text string, err error) {
	if len(value) == 0 || value[0] != '"' {
		return "", errNotString
	}
	return text, json.Unmarshal(value, &text)
}
