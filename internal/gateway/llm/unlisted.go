package llm

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// MaxModels is the number of models that one request may name.
const MaxModels = 16

const maxWalkDepth = 8

// An inputEvidence grades the signs that a request starts work. Higher is stronger.
type inputEvidence uint8

const (
	empty        inputEvidence = iota // the body has no fields
	onlyMetadata                      // such as a title
	onlyIDs                           // metadata and object IDs
	mayBeInput
	hasInput // a field is named like the input of a model
)

// readUnlisted handles a top-level field that the endpoint does not list.
func (r *requestParser) readUnlisted(key string) {
	name := normalize(key)
	r.noteObjects(name, r.cursor)
	switch {
	case r.endpoint.cost < unknown:
		switch name {
		case "models", "fallbacks", "fallbackmodels":
			r.readFallbacks(name)
		case "plugins", "moderation", "routingconfig":
			r.walk(&r.cursor, name, 0)
		case "websearchoptions":
			if r.peekByte() == '{' {
				r.tools.Searches, r.searches = true, 1
			}
			r.readRaw()
		case "speed":
			r.speed = strings.ToLower(r.readText())
		case "inferencegeo":
			r.region = strings.ToLower(r.readText())
		case "servicetier":
			r.readServiceTier()
		case "previousresponseid", "conversation", "conversationid", "cachedcontent":
			r.readHidden(name)
		case "store":
			r.noStore = !r.readBoolean(true)
		default:
			r.readRaw()
		}
		return
	case name == "previousinteractionid":
		r.input = max(r.input, onlyIDs)
		r.readHidden(name)
		return
	case name == "background":
		r.call.Background = r.readBoolean(false) || r.call.Background
		return
	case name == "n":
		r.choices = max(r.choices, r.readNumber(1))
		return
	case containsAny(name, "name", "title", "label", "description", "metadata", "tags", "archived"):
		r.input = max(r.input, onlyMetadata)
	case strings.HasSuffix(name, "id"), strings.HasSuffix(name, "ids"):
		r.input = max(r.input, onlyIDs)
	default:
		r.input = max(r.input, mayBeInput)
	}
	if most := r.walk(&r.cursor, name, 0); most > 0 {
		r.output = max(r.output, most)
	}
}

// readServiceTier also accepts Amazon's object form.
func (r *requestParser) readServiceTier() {
	switch r.peekByte() {
	case '"':
		r.serviceTier = strings.ToLower(unquoteJSON(r.readString()))
	case '{':
		r.readObject(func(string) { r.readServiceTier() })
	default:
		r.readRaw()
	}
}

// walk records the models and input in the value at c, given its normalized field name. It returns
// any output token maximum, or 0.
func (r *requestParser) walk(c *cursor, name string, depth int) (most int64) {
	switch name {
	case "input", "inputs", "prompt", "prompts", "message", "messages", "content", "contents", "text", "query",
		"question", "task", "instances", "events":
		r.input = hasInput
	}
	switch first := c.peekByte(); {
	// a top-level input object may hold settings
	case depth > maxWalkDepth, isUserData(name) && (name != "input" || depth > 0 || first != '{'):
		c.readRaw()
	case first == '{':
		c.readObject(func(key string) {
			inner := normalize(key)
			if inner != "store" {
				r.noteObjects(inner, *c)
			}
			if name == "tools" && depth <= 1 && r.endpoint.cost < unknown {
				r.tools.noteField(inner, *c)
			}
			if name == "model" && (inner == "id" || inner == "name") {
				inner = name
			}
			most = max(most, r.walk(c, inner, depth+1))
		})
	case first == '[':
		if name == "fallbacks" {
			name = "models" // only strings inside the list are models
		}
		c.readArray(func() { most = addCapped(most, r.walk(c, name, depth+1)) })
	case first == '"' && namesModel(name):
		r.addModel(unquoteJSON(c.readString()))
	case namesMaxOutput(name):
		return max(c.readNumber(0), 0)
	default:
		c.readRaw()
	}
	return most
}

// normalize lowercases key and drops _ and -.
func normalize(key string) string {
	var buffer [jsonscan.NameLen]byte
	return string(appendNormalized(buffer[:0], []byte(key)))
}

// isUserData matches fields with the client's own data, where "model" may mean a car.
func isUserData(name string) bool {
	switch name {
	case "function", "functiondeclarations", "schema", "inputschema", "outputschema", "properties", "inputexamples", "examples", "default",
		"arguments", "args", "variables",
		"metadata", "attributes", "filters", "headers", "labels", "excludedmodels", "messages", "content", "contents", "input", "inputs":
		return true
	}
	return false
}

func namesModel(name string) bool {
	return strings.HasSuffix(name, "model") || strings.HasSuffix(name, "models") || name == "modelid" || name == "modelname"
}

func namesMaxOutput(name string) bool {
	if name == "npredict" || name == "numpredict" {
		return true
	}
	return containsAny(name, "max", "limit") && containsAny(name, "token", "output", "genlen") &&
		!containsAny(name, "input", "prompt", "context", "chunk", "byte")
}

func containsAny(s string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(s, part) })
}

// addModel records a secondary model.
func (r *requestParser) addModel(name string) {
	switch {
	case name == "" || slices.Contains(r.models, name):
	case len(name) > maxModel:
		r.setError("model", "field model exceeds %d bytes", maxModel)
	case len(r.models) == MaxModels-1:
		r.setError("model", "the request names more than %d models", MaxModels)
	default:
		r.models = append(r.models, name)
	}
}

// addBody counts an unknown API's whole body. Binary counts as at most one file.
func (p *prompt) addBody(body []byte) {
	switch {
	case startsObject(body):
		p.addDefinition(body)
	case utf8.Valid(body):
		p.chars += int64(utf8.RuneCount(body))
	default:
		p.tokens += min(int64(len(body))/p.options.CharsPerToken, p.options.MediaTokens)
	}
}
