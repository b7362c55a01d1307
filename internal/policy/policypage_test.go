package policy

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy/strict"
)

// Warnings returns a policy's lint warnings.

const policyPagePath = "../../docs/reference/policy.md"

func policyPage(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(policyPagePath)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// examplesIn returns the policies in a page. It leaves out key files.
func examplesIn(page string) (all []string) {
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page, -1) {
		if !strings.HasPrefix(m[1], "keys:") {
			all = append(all, m[1])
		}
	}
	return all
}

// fieldTable matches a table of fields. Its groups are the header, and the path of the section,
// which is "" for the top level.
var fieldTable = regexp.MustCompile("(?m)^(\\| field of (?:the file|`(.+)`) \\| type .*\n\\|---.*\n)(?:\\|.*\n)*")

// pageTables generates the rows of the page's tables.
type pageTables struct {
	anchors map[string]string // heading above the table of each section that has one
	rows    map[string]string // by section
}

// add adds the rows of fields to the table of section, with prefix before their names. A nested section is part of that
// table, unless the page has one for it.
func (p *pageTables) add(fields []field, section, prefix string) {
	for _, f := range fields {
		name, inner := prefix+f.name, []field(nil)
		if f.placeholder != "" {
			name += "." + f.placeholder
		}
		if f.section != nil {
			inner, _ = f.section()
		} else if f.entry != nil {
			inner, _ = f.entry(value{text: f.placeholder})
		} else if f.item != nil {
			inner, _ = f.item(0)
			p.rows[section] += fieldRow(name, f)
			name, f.usage = name+".INDEX", "an upstream with its own key, headers, priority, limits or models"
		}
		path := strings.TrimPrefix(section+"."+name, ".")
		if path == "routes.NAME.llm.weights.MODEL" { // it has the fields of a limit's weights
			p.rows[section] += fmt.Sprintf("| `%s` | [section](#weights) | | the route's usage weights per model |\n", name)
		} else if anchor, own := p.anchors[path]; own && inner != nil {
			p.rows[section] += fmt.Sprintf("| `%s` | [section](#%s) | | %s |\n", name, anchor, f.usage)
			p.add(inner, path, "")
		} else if inner != nil {
			p.add(inner, section, name+".")
		} else {
			p.rows[section] += fieldRow(name, f)
		}
	}
}

// fieldRow renders a leaf field. Descriptive defaults come from the end of its usage.
func fieldRow(name string, f field) string {
	meaning, byDef, _ := strings.Cut(f.usage, " (default: ")
	byDef = cmp.Or(strings.TrimSuffix(byDef, ")"), "none")
	if f.defaultText != "" {
		byDef = "`" + f.defaultText + "`"
	} else if rest, required := strings.CutSuffix(meaning, " (required)"); required {
		meaning, byDef = rest, "required"
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, typeOf(f), byDef, strings.ReplaceAll(meaning, "*", `\*`))
}

// typeOf describes the values of f. It takes their range from the error for a bad value.
func typeOf(f field) string {
	kind := f.schema.kind
	if f.schema.enum != nil {
		kind = "`" + strings.Join(f.schema.enum, "`, `") + "`"
	}
	if f.setList != nil || f.putList != nil {
		return "list: " + kind
	}
	if f.put != nil {
		f.setScalar = func(v value) error { return f.put(f.placeholder, v) }
	}
	if slices.Contains([]string{"duration", "number", "size"}, kind) {
		return kind + ", " + regexp.MustCompile(`from (\w+ to \w+)`).FindStringSubmatch(f.setScalar(value{text: "?"}).Error())[1]
	}
	return kind
}

// The page's tables have exactly the fields that Parse reads, with their types and defaults.
// -update rewrites their rows.
func TestPolicyPageTables(t *testing.T) {
	page := policyPage(t)
	tables := pageTables{anchors: map[string]string{}, rows: map[string]string{}}
	for _, at := range fieldTable.FindAllStringIndex(page, -1) {
		headings := regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(page[:at[0]], -1)
		anchor := strings.ReplaceAll(strings.ToLower(headings[len(headings)-1][1]), " ", "-")
		tables.anchors[fieldTable.FindStringSubmatch(page[at[0]:])[2]] = anchor
	}
	tables.add((&builder{decoder: &decoder{}, policy: &Policy{}}).topFields(), "", "")
	if len(tables.rows) != len(tables.anchors) {
		t.Errorf("the page has %d tables of fields, and the policy has fields for %d", len(tables.anchors), len(tables.rows))
	}
	golden(t, policyPagePath, fieldTable.ReplaceAllStringFunc(page, func(table string) string {
		m := fieldTable.FindStringSubmatch(table)
		return m[1] + tables.rows[m[2]]
	}))
}

// The examples are valid, cause no warnings and cover every field.
func TestPolicyPageExamples(t *testing.T) {
	var shown [][]string
	for _, text := range examplesIn(policyPage(t)) {
		if warnings := mustParse(t, text, nil).Warnings(); len(warnings) > 0 {
			t.Errorf("%s\nwarns %q", text, warnings)
		}
		root, err := strict.Parse([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		shown = append(shown, leafPaths(root, nil)...)
	}
	for _, f := range Fields() {
		// thresholds.md has that
		if !slices.ContainsFunc(shown, func(path []string) bool { return matchesPattern(f.Path, path) }) && f.Path != "webhook.secret.env" {
			t.Errorf("no example has %s", f.Path)
		}
	}
}

// Each variable that the page shows changes the policy.
func TestPolicyPageVariables(t *testing.T) {
	full := string(testdata(t, "full.yaml"))
	shown := regexp.MustCompile(`(?m)^(NORIA_\w+)=(.*)`).FindAllStringSubmatch(policyPage(t), -1)
	if len(shown) == 0 {
		t.Fatal("the page shows no variable")
	}
	for _, m := range shown {
		if mustParse(t, full, map[string]string{m[1]: m[2]}).Hash == mustParse(t, full, nil).Hash {
			t.Errorf("%s changes nothing", m[0])
		}
	}
}
