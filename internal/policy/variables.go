package policy

import (
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
)

// fullAddress is a hidden variable with the unmasked client address. See withFullAddress.
const fullAddress = "@address"

// A variable is an attribute of a request that conditions can use.
type variable struct {
	name  string
	kind  *cel.Type
	index string // of a map, as errors show it
}

// variables returns the variables that ResolveName resolves, except fullAddress.
func variables() []variable {
	text, texts := cel.StringType, cel.MapType(cel.StringType, cel.StringType)
	const named = `["NAME"]`
	return []variable{
		{"client.ip", text, ""},
		{"identity.id", text, ""},
		{"identity.tier", text, ""},
		{"identity.org", text, ""},
		{"identity.anonymous", cel.BoolType, ""},
		{"identity.attributes", texts, named},
		{"header", texts, named},
		{"query", texts, named},
		{"cookie", texts, named},
		{bodyVariable, texts, named},
		{"host", text, ""},
		{"method", text, ""},
		{"path", text, ""},
		{"segment", cel.MapType(cel.IntType, text), "[NUMBER]"},
		{"route", text, ""},
		{"model", text, ""},
		{mcpToolName, text, ""},
		{mcpMethodName, text, ""},
	}
}

// Parent implements cel.Activation.
func (*request) Parent() cel.Activation { return nil }

// ResolveName implements cel.Activation.
func (q *request) ResolveName(name string) (any, bool) {
	a := q.Attributes
	switch name {
	case "client.ip", fullAddress:
		ip := a.ClientIP
		if name == fullAddress && a.FullIP.IsValid() {
			ip = a.FullIP
		}
		if !ip.IsValid() {
			return "", true
		}
		return ip.Unmap().WithZone("").String(), true
	case "header":
		return headerMap(a.Header), true
	case "query":
		return pairMap(a.appendParameters(nil)), true
	case "cookie":
		return pairMap(a.appendCookies(nil)), true
	case bodyVariable:
		return bodyMap(a.Body), true
	case "host":
		return normalizeHost(a.Host), true
	case "method":
		return a.Method, true
	case "path":
		return cleanPath(a.Path), true
	case "segment":
		return segmentMap(a.appendSegments(nil)), true
	case "route":
		return q.route.Name, true
	case "model":
		return a.Model, !a.AnyModel
	case mcpToolName:
		return a.message().Tool, true
	case mcpMethodName:
		return a.message().Method, true
	}
	return q.resolveCaller(name)
}

func (q *request) resolveCaller(name string) (any, bool) {
	c := q.Caller
	if c == nil {
		c = &Caller{Anonymous: true}
	}
	switch name {
	case "identity.id":
		return c.ID, true
	case "identity.tier":
		return q.tier, true
	case "identity.org":
		return c.Org, true
	case "identity.anonymous":
		return c.Anonymous, true
	case "identity.attributes":
		return textMap{Mapper: types.NewStringStringMap(types.DefaultTypeAdapter, c.Attributes)}, true
	}
	return nil, false
}

// headerMap returns a case-insensitive map with lowercase names.
func headerMap(all map[string][]string) textMap {
	texts := make(map[string]string, len(all))
	for name, values := range all {
		texts[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	return textMap{types.NewStringStringMap(types.DefaultTypeAdapter, texts), func(name string) (string, bool, error) {
		text, found := texts[strings.ToLower(name)]
		return text, found, nil
	}}
}

// pairMap returns a map that fails on ambiguous names.
func pairMap(all []pair) textMap {
	texts := make(map[string]string, len(all))
	for _, p := range all {
		texts[p.name] = p.value
	}
	return textMap{types.NewStringStringMap(types.DefaultTypeAdapter, texts), func(name string) (string, bool, error) {
		return findPair(all, name)
	}}
}

func segmentMap(all []string) textMap {
	texts := make(map[ref.Val]ref.Val, len(all))
	for i, text := range all {
		texts[types.Int(i+1)] = types.String(text)
	}
	return textMap{Mapper: types.NewRefValMap(types.DefaultTypeAdapter, texts)}
}

// textMap is a map that returns "" for missing keys, so that conditions need not check for them.
type textMap struct {
	traits.Mapper
	lookUp func(name string) (text string, found bool, err error) // nil to use Mapper
}

// entry returns key's value or a CEL error, and whether key exists.
func (t textMap) entry(key ref.Val) (ref.Val, bool) {
	name, isText := key.(types.String)
	if t.lookUp == nil || !isText {
		return t.Mapper.Find(key)
	}
	text, found, err := t.lookUp(string(name))
	if err != nil {
		return types.WrapErr(err), true
	}
	return types.String(text), found
}

// Contains implements traits.Container.
func (t textMap) Contains(key ref.Val) ref.Val {
	v, found := t.entry(key)
	if found && types.IsError(v) {
		return v
	}
	return types.Bool(found)
}

// Get implements traits.Indexer.
func (t textMap) Get(key ref.Val) ref.Val {
	if v, found := t.entry(key); found {
		return v
	}
	return types.String("")
}

// Find implements traits.Mapper.
func (t textMap) Find(key ref.Val) (ref.Val, bool) { return t.Get(key), true }
