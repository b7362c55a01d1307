package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A schema is a JSON schema with the keywords that a policy needs.
type schema struct {
	Schema      string             `json:"$schema,omitempty"`
	Title       string             `json:"title,omitempty"`
	Description string             `json:"description,omitempty"`
	Type        []string           `json:"type,omitempty"`
	Default     any                `json:"default,omitempty"`
	Enum        []string           `json:"enum,omitempty"`
	Pattern     string             `json:"pattern,omitempty"`
	Minimum     *int64             `json:"minimum,omitempty"`
	Maximum     *int64             `json:"maximum,omitempty"`
	MaxLength   int                `json:"maxLength,omitempty"`
	AnyOf       []*schema          `json:"anyOf,omitempty"`
	Items       *schema            `json:"items,omitempty"`
	MaxItems    int                `json:"maxItems,omitempty"`
	Properties  map[string]*schema `json:"properties,omitempty"`
	Additional  any                `json:"additionalProperties,omitempty"` // false, or *schema
}

// serveSections lists the non-policy sections. A test in cmd/noria keeps it in sync.
func serveSections() []string {
	return []string{"node", "cluster", "listen", "advertise", "gateway", "rls", "bounds", "state", "peer", "gossip", "api", "admin", "log"}
}

func fileSchema() *schema {
	s := mappingSchema((&builder{decoder: &decoder{}, policy: &Policy{}}).topFields())
	s.Schema, s.Title = "http://json-schema.org/draft-07/schema#", "Noria"
	s.Description = "The configuration file of noria serve: its settings, and the policy."
	for _, name := range serveSections() {
		s.Properties[name] = &schema{
			Type: []string{"object", "null"}, Description: "settings of noria serve; \"noria config fields\" lists them",
		}
	}
	return s
}

func mappingSchema(table []field) *schema {
	s := &schema{Type: []string{"object", "null"}, Properties: map[string]*schema{}, Additional: false}
	for _, f := range table {
		s.Properties[f.name] = fieldSchema(f)
	}
	return s
}

func fieldSchema(f field) *schema {
	var s *schema
	switch {
	case f.section != nil:
		inner, _ := f.section()
		s = mappingSchema(inner)
	case f.entry != nil:
		inner, _ := f.entry(value{text: f.placeholder})
		entry := mappingSchema(inner)
		entry.Type = []string{"object"}
		s = &schema{Type: []string{"object", "null"}, Additional: entry}
	case f.put != nil:
		s = &schema{Type: []string{"object"}, Additional: valueSchema(f.schema)}
	case f.putList != nil:
		one := valueSchema(f.schema)
		s = &schema{
			Type:       []string{"object", "null"},
			Additional: &schema{AnyOf: []*schema{one, {Type: []string{"array"}, Items: one, MaxItems: cmp.Or(f.schema.maxItems, maxItems)}}},
		}
	case f.setList != nil:
		one := valueSchema(f.schema)
		if f.item != nil {
			inner, _ := f.item(0)
			entry := mappingSchema(inner)
			entry.Type = []string{"object"}
			one = &schema{AnyOf: []*schema{one, entry}}
		}
		s = &schema{AnyOf: []*schema{one, {Type: []string{"array"}, Items: one, MaxItems: cmp.Or(f.schema.maxItems, maxItems)}}}
		if f.pair != nil {
			s.AnyOf = append(s.AnyOf, &schema{Type: []string{"object"}, Additional: one})
		}
	default:
		s = valueSchema(f.schema)
	}
	s.Description, s.Default = f.usage, defaultOf(f)
	return s
}

func valueSchema(f valueSpec) *schema {
	switch {
	case f.enum != nil:
		return &schema{Type: []string{"string"}, Enum: f.enum}
	case f.boolean:
		return &schema{Type: []string{"boolean"}}
	case f.pattern != "":
		return &schema{AnyOf: []*schema{{Type: []string{"number"}, Minimum: new(int64)}, {Type: []string{"string"}, Pattern: f.pattern}}}
	case f.integer && f.kind == "number":
		return &schema{Type: []string{"integer"}, Minimum: &f.minimum, Maximum: &f.maximum}
	case f.integer:
		return &schema{
			AnyOf: []*schema{
				{Type: []string{"integer"}, Minimum: &f.minimum, Maximum: &f.maximum}, {Type: []string{"string"}, MaxLength: maxValue},
			},
		}
	}
	return &schema{Type: []string{"string"}, MaxLength: max(f.maxBytes, maxValue)} // as in valueSpec.checkLength
}

// defaultOf returns the default of f as a JSON value.
func defaultOf(f field) any {
	n, err := strconv.ParseInt(f.defaultText, 10, 64)
	switch {
	case f.defaultText == "":
		return nil
	case f.setList != nil:
		var all []string
		for _, v := range splitList(value{text: f.defaultText}) {
			all = append(all, v.text)
		}
		return all
	case f.schema.boolean:
		return f.defaultText == "true"
	case err == nil:
		return n
	}
	return f.defaultText
}

// The schema for editors is generated from the tables of fields.
func TestSchema(t *testing.T) {
	b, err := json.MarshalIndent(fileSchema(), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "../../docs/reference/noria.schema.json", string(b)+"\n")
}

// validate returns the first violation of s in n, or "".
func (s *schema) validate(n *strict.Node) string {
	if len(s.AnyOf) > 0 {
		if !slices.ContainsFunc(s.AnyOf, func(one *schema) bool { return one.validate(n) == "" }) {
			return fmt.Sprintf("%d: %s matches no alternative", n.Line, n.Is())
		}
		return ""
	}
	if !slices.ContainsFunc(typesOf(n), func(is string) bool { return slices.Contains(s.Type, is) }) {
		return fmt.Sprintf("%d: %s is none of %q", n.Line, n.Is(), s.Type)
	}
	whole, _ := strconv.ParseInt(n.Text, 10, 64)
	switch {
	case n.Kind == strict.Scalar && len(s.Enum) > 0 && !slices.Contains(s.Enum, n.Text),
		n.Kind == strict.Scalar && s.Pattern != "" && !regexp.MustCompile(s.Pattern).MatchString(n.Text),
		s.Minimum != nil && whole < *s.Minimum, s.Maximum != nil && whole > *s.Maximum:
		return fmt.Sprintf("%d: %s is invalid", n.Line, n.Is())
	}
	for _, item := range n.Items {
		if violation := s.Items.validate(item); violation != "" {
			return violation
		}
	}
	for _, f := range n.Fields {
		in := s.Properties[f.Name]
		if more, ok := s.Additional.(*schema); in == nil && ok {
			in = more
		}
		switch {
		case in == nil && s.Additional == nil:
			continue
		case in == nil:
			return fmt.Sprintf("%d: no property %s", f.Line, f.Name)
		}
		if violation := in.validate(f.Value); violation != "" {
			return violation
		}
	}
	return ""
}

// typesOf returns n's possible JSON types. Nodes do not record quoting, so any scalar may be a string.
func typesOf(n *strict.Node) []string {
	switch n.Kind {
	case strict.Mapping:
		return []string{"object"}
	case strict.List:
		return []string{"array"}
	case strict.Empty:
		return []string{"null"}
	default:
	}
	types := []string{"string"}
	if _, err := strconv.ParseInt(n.Text, 10, 64); err == nil {
		types = append(types, "integer")
	}
	if _, err := strconv.ParseFloat(n.Text, 64); err == nil {
		types = append(types, "number")
	}
	if _, err := strict.YesNo(n.Text); err == nil {
		types = append(types, "boolean")
	}
	return types
}

func TestSchemaValidatesFiles(t *testing.T) {
	s := fileSchema()
	read := func(text string) *strict.Node {
		n, err := strict.Parse([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	good, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(good) == 0 {
		t.Fatalf("no good files: %v", err)
	}
	for _, file := range good {
		if violation := s.validate(read(string(testdata(t, filepath.Base(file))))); violation != "" {
			t.Errorf("%s: the schema says %s", file, violation)
		}
	}
	for _, text := range []string{"", layeredPolicy, "node: {name: a}\nlimits:\n"} {
		if violation := s.validate(read(text)); violation != "" {
			t.Errorf("%q: the schema says %s", text, violation)
		}
	}
	for _, text := range []string{
		"limts: {}", "limits: {a: {limit: 1/s, tier: {}}}", "limits: {a: {unit: requets}}", "ipv6_bits: 300",
		"limits: [a]", "limits: {a: }",
		"routes: {r: {kind: https}}", "routes: {r: {retries: 9}}", "identities: {jwt: {algorithms: [none]}}",
		"limits: {a: {shadow: maybe}}",
		"routes: {r: {llm: {weights: {a: {input: 1.0001, output: x}}}}}", "routes: {r: {upstreams: {a: b}}}",
	} {
		if violation := s.validate(read(text)); violation == "" {
			t.Errorf("%q: the schema finds nothing wrong", text)
		}
	}
}
