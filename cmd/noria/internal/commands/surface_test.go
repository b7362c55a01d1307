package commands

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/transport/metrics"
)

// checkAppendOnly compares lines with the compatibility record in testdata/surface. Recorded lines
// must never change. New ones fail until -update adds them.
func checkAppendOnly(t *testing.T, name string, lines []string) {
	t.Helper()
	slices.Sort(lines)
	lines = slices.Compact(lines)
	path := filepath.Join("../../testdata", "surface", name+".txt")
	text, err := os.ReadFile(path)
	if err != nil && !(*clitest.Update && errors.Is(err, os.ErrNotExist)) {
		t.Fatalf("%v; go test -update writes it", err)
	}
	recorded := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	for _, line := range recorded {
		if _, there := slices.BinarySearch(lines, line); !there {
			t.Errorf("%s has changed or is gone, and something may depend on it: %s", name, line)
		}
	}
	var added []string
	for _, line := range lines {
		if !slices.Contains(recorded, line) {
			added = append(added, line)
		}
	}
	if len(added) == 0 {
		return
	}
	if !*clitest.Update {
		t.Errorf("%s has something new, which TEST_TIER=slow go test -update records:\n%s", name, strings.Join(added, "\n"))
		return
	}
	all := append(recorded, added...)
	slices.Sort(all)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755),
		os.WriteFile(path, []byte(strings.Join(all, "\n")+"\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func TestFlagsStay(t *testing.T) {
	var lines []string
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		lines = append(lines, c.CommandPath())
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			line := c.CommandPath() + " --" + f.Name
			if f.Shorthand != "" {
				line += " -" + f.Shorthand
			}
			if env := cli.Annotation(f, cli.InEnv); env != "" {
				line += " " + env
			}
			lines = append(lines, line)
		})
	}
	checkAppendOnly(t, "flags", lines)
}

func TestRoutesStay(t *testing.T) {
	rules, _ := writeRulesDir(t, rlsRules)
	n := openNode(t, newAuthFixture(t).modes()[0], "--rls-config", rules, "--upstream", "http://127.0.0.1:1", "--redis", "127.0.0.1:0")
	var lines []string
	for _, r := range n.routes(t) {
		path, _, _ := strings.Cut(r.target, "?")
		lines = append(lines, strings.Join(strings.Fields(r.port+" "+r.method+" "+path), " "))
	}
	checkAppendOnly(t, "routes", lines)
}

func TestPolicyFieldsStay(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/reference/noria.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var schema any
	if err := json.Unmarshal(text, &schema); err != nil {
		t.Fatal(err)
	}
	checkAppendOnly(t, "policy", schemaFields(schema, ""))
}

// schemaFields returns all property paths in schema, with * for user-chosen names.
func schemaFields(schema any, path string) (all []string) {
	switch s := schema.(type) {
	case map[string]any:
		if properties, ok := s["properties"].(map[string]any); ok {
			for name, of := range properties {
				at := strings.TrimPrefix(path+"."+name, ".")
				all = append(append(all, at), schemaFields(of, at)...)
			}
		}
		for _, kind := range []string{"additionalProperties", "patternProperties"} {
			all = append(all, schemaFields(s[kind], path+".*")...)
		}
		for _, same := range []string{"items", "anyOf", "oneOf", "allOf"} {
			all = append(all, schemaFields(s[same], path)...)
		}
	case []any:
		for _, one := range s {
			all = append(all, schemaFields(one, path)...)
		}
	}
	return all
}

func TestMetricsStay(t *testing.T) {
	var lines []string
	for _, m := range metrics.All() {
		lines = append(lines, fmt.Sprintf("%s %s {%s}", m.Name, m.Kind, strings.Join(m.Labels, ",")))
	}
	checkAppendOnly(t, "metrics", lines)
}

// Field numbers and types are compiled into clients, and into the nodes of earlier releases.
func TestMessagesStay(t *testing.T) {
	var lines []string
	var walk func(messages protoreflect.MessageDescriptors)
	walk = func(messages protoreflect.MessageDescriptors) {
		for i := range messages.Len() {
			m := messages.Get(i)
			lines = append(lines, string(m.FullName()))
			for j := range m.Fields().Len() {
				f := m.Fields().Get(j)
				lines = append(lines, fmt.Sprintf("%s = %d %v %v", f.FullName(), f.Number(), f.Cardinality(), f.Kind()))
			}
			walk(m.Messages())
		}
	}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		if p := file.Package(); p == "noria.v1" || p == "noria.peer.v1" || p == "pb.gubernator" {
			walk(file.Messages())
			for i := range file.Enums().Len() {
				values := file.Enums().Get(i).Values()
				for j := range values.Len() {
					lines = append(lines, fmt.Sprintf("%s = %d", values.Get(j).FullName(), values.Get(j).Number()))
				}
			}
		}
		return true
	})
	checkAppendOnly(t, "messages", lines)
}
