package mcp

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// toolsCall is the method that calls a tool.
const toolsCall = "tools/call"

// roleOf returns the role of a message. The flag asks is set if the message has an ID. Notifications have none. A message
// whose method is neither upkeep nor a notification is a call even without an ID, because some servers would execute it.
func roleOf(method string, asks bool) policy.Role {
	switch method {
	case "initialize", "server/discover", "ping", "logging/setLevel", // the session
		"tools/list", "prompts/list", "resources/list", "resources/templates/list", // lists that a client reads before it can do anything
		"resources/subscribe", "resources/unsubscribe", "subscriptions/listen", // subscriptions
		"tasks/get", "tasks/result", "tasks/list", "tasks/update", "tasks/cancel": // running calls
		return policy.Upkeep
	}
	if !asks && strings.HasPrefix(method, "notifications/") {
		return policy.Signal
	}
	return policy.Call
}

// toolOf returns the name of the tool in the params of tools/call.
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

// readFields returns the fields of a JSON object that have one of the names. It returns an error if a field occurs twice, or
// with different capitalization. Servers differ in which of two fields they use and in whether case matters, so a limit could
// count one tool while the server calls another.
func readFields(object []byte, names ...string) (map[string]json.RawMessage, error) {
	d := json.NewDecoder(bytes.NewReader(object))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil, invalidMessage("a message is not a JSON object")
	}
	found := map[string]json.RawMessage{}
	for d.More() {
		var value json.RawMessage
		t, err := d.Token()
		if err == nil {
			err = d.Decode(&value)
		}
		if err != nil {
			return nil, invalidMessage("a message is not valid JSON: %v", err)
		}
		key, _ := t.(string)
		i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, key) })
		if i < 0 {
			continue
		}
		if name := names[i]; name != key || found[name] != nil {
			return nil, invalidMessage("field %q appears twice in a message, or differs in case from %q", key, name)
		}
		found[key] = value
	}
	return found, nil
}

// errNoText means that a value is not a string.
var errNoText = errors.New("not a string")

// textOf returns the string that value encodes in JSON.
func textOf(value []byte) (text string, err error) {
	if len(value) == 0 || value[0] != '"' {
		return "", errNoText
	}
	return text, json.Unmarshal(value, &text)
}
