package manual

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

var update = flag.Bool("update", false, "rewrite the generated part of commands.md")

// generatedMark is the line of commands.md below which all is generated.
const generatedMark = "<!-- The rest is generated from the help: TEST_TIER=all go test ./e2e/manual -run CommandsPage -update -->\n"

// A command is the help of a command.
type command struct {
	name, short, long, usage string
	options                  []option
	groups                   []optionGroup // the same options by topic, if the help groups them
}

// An optionGroup is the flags under one heading of the help.
type optionGroup struct {
	heading string
	options []option
}

// An option is a flag in the help of a command.
type option struct{ name, value, meaning, variable, byDefault string }

// optionLine matches the line of a flag with a variable. Only --help and --version have none.
var optionLine = regexp.MustCompile(`(?m)^  (?:-\w,|   ) (--\S+)( \S+)?   +(.*) \[\$(\w+)\](?: \(default (.*)\))?$`)

// commandsBelow returns the help of a command, and of all commands below it.
func commandsBelow(t *testing.T, name, short string) []command {
	t.Helper()
	long, rest, _ := strings.Cut(noria(t, append(strings.Fields(name)[1:], "--help")...), "\nUsage:\n  ")
	c := command{name: name, short: short, long: strings.TrimSpace(long)}
	c.usage, _, _ = strings.Cut(rest, "\n")
	c.options = parseOptions(rest)
	for block := range strings.SplitSeq(rest, "\n\n") {
		if heading, lines, _ := strings.Cut(block, ":\n"); strings.HasSuffix(heading, " flags") {
			c.groups = append(c.groups, optionGroup{heading, parseOptions(lines)})
		}
	}
	all := []command{c}
	_, list, _ := strings.Cut(rest, "Available Commands:\n")
	list, _, _ = strings.Cut(list, "\n\n")
	for line := range strings.Lines(list) {
		sub, about, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, commandsBelow(t, name+" "+sub, strings.TrimSpace(about))...)
	}
	return all
}

func parseOptions(help string) (options []option) {
	for _, m := range optionLine.FindAllStringSubmatch(help, -1) {
		meaning, inWords, _ := strings.Cut(m[3], " (default: ")
		byDefault := escape(strings.TrimSuffix(inWords, ")"))
		if m[5] != "" {
			byDefault = "`" + m[5] + "`"
		}
		options = append(options, option{m[1], m[2], escape(meaning), m[4], byDefault})
	}
	return options
}

// escape keeps Markdown from interpreting text.
func escape(text string) string {
	return strings.NewReplacer("*", `\*`, "<", `\<`, "|", `\|`, "$", `\$`).Replace(text)
}

// A commandsPage is the generated part of commands.md.
type commandsPage struct {
	strings.Builder
	shared []option          // flags that several commands have alike
	fields map[string]string // field of the configuration file for each flag of serve
}

// generate writes the page. The first command is the root.
func (p *commandsPage) generate(commands []command) {
	p.WriteString("\n| command | description |\n|---|---|\n")
	users := map[option]int{}
	for _, c := range commands[1:] {
		if strings.Count(c.name, " ") == 1 {
			fmt.Fprintf(p, "| [`%s`](#%s) | %s |\n", c.name, strings.ReplaceAll(c.name, " ", "-"), c.short)
		}
		for _, o := range c.options {
			isFirst := !slices.ContainsFunc(p.shared, func(s option) bool { return s.name == o.name })
			users[o]++
			if users[o] == 3 && isFirst {
				p.shared = append(p.shared, o)
			}
		}
	}
	p.WriteString("\n## Shared flags\n\nEach command lists the shared flags it accepts. The *connection flags* are `" +
		strings.Join(connectionFlags, "`, `") + "`.\n")
	p.writeTable(p.shared, nil)
	for _, c := range commands[1:] {
		p.writeCommand(c)
	}
}

func (p *commandsPage) writeCommand(c command) {
	if strings.HasPrefix(c.name, "noria completion ") {
		fmt.Fprintf(p, "\n- `%s`\n", c.name)
		return
	}
	fmt.Fprintf(p, "\n#%s %s\n", strings.Repeat("#", strings.Count(c.name, " ")), c.name)
	if usage := strings.TrimSuffix(c.usage, " [flags]"); usage != c.name {
		fmt.Fprintf(p, "\n`%s`\n", usage)
	}
	p.writeDescription(c)
	if len(c.groups) > 0 {
		for _, g := range c.groups {
			fmt.Fprintf(p, "\n### %s\n", g.heading)
			p.writeTable(g.options, p.fields)
		}
		return
	}
	var own []option
	var shared []string
	for _, o := range c.options {
		if slices.Contains(p.shared, o) {
			shared = append(shared, "`"+o.name+"`")
		} else {
			own = append(own, o)
		}
	}
	p.writeTable(own, nil)
	if len(shared) > 0 {
		fmt.Fprintf(p, "\n[Shared flags](#shared-flags): %s.\n", strings.Join(groupConnectionFlags(shared), ", "))
	}
}

// guides has the page that explains a command and those below it. Of their descriptions, the
// reference repeats only the tables.
var guides = map[string]string{
	"noria api-keys":        "[API keys](api-keys.md)",
	"noria chaos":           "[Chaos testing](../tasks/chaos.md)",
	"noria config fields":   "[Environment variables](policy.md#environment-variables)",
	"noria config hash-key": "[The key file](policy.md#the-key-file)",
	"noria config init":     "[Set up certificates and tokens](security.md#set-up-certificates-and-tokens)",
	"noria health":          "[Health checks](../tasks/operating.md#health-checks)",
	"noria keys":            "[Gossip keys](security.md#gossip-keys)",
	"noria limits":          "[Caller usage and overrides](callers.md)",
	"noria members":         "[Replacing hosts](../tasks/operating.md#replacing-hosts)",
	"noria prices":          "[Import from LiteLLM](prices.md#import-from-litellm)",
	"noria ratelimit":       "[Envoy Gateway](../tasks/envoy-gateway.md)",
	"noria serve":           "[Operating a cluster](../tasks/operating.md) and [Security](security.md)",
	"noria state":           "[Unknown spend](../background/failures.md#unknown-spend)",
	"noria usage":           "[Usage](callers.md#usage)",
}

// tableIntroductions follow the link to a guide.
var tableIntroductions = map[string]string{
	"noria chaos":     ". These are the report's two verdicts, and the built-in plans",
	"noria ratelimit": ". It reads these variables of Envoy's service",
}

func (p *commandsPage) writeDescription(c command) {
	parent := c.name[:strings.LastIndex(c.name, " ")]
	if c.name == "noria help" || c.name == "noria completion" { // the library's texts only repeat the summary
		return
	}
	if guide := guides[c.name]; guide != "" {
		fmt.Fprintf(p, "\nSee %s.\n", guide+tableIntroductions[c.name])
	} else if guides[parent] != "" {
		fmt.Fprintf(p, "\n%s.\n", escape(c.short))
	}
	for paragraph := range strings.SplitSeq(c.long, "\n\n") {
		if strings.Contains(paragraph, "  ") {
			fmt.Fprintf(p, "\n```text\n%s\n```\n", paragraph)
		} else if guides[c.name]+guides[parent] == "" {
			fmt.Fprintf(p, "\n%s\n", escape(paragraph))
		}
	}
}

// connectionFlags are listed under one name by the commands that have all of them.
var connectionFlags = strings.Fields(
	"--admin --node --output --secure --timeout --tls --tls-ca --tls-cert --tls-key --tls-name --token-file")

const connectionGroup = "the connection flags"

func groupConnectionFlags(quoted []string) []string {
	others := slices.DeleteFunc(slices.Clone(quoted), func(name string) bool {
		return slices.Contains(connectionFlags, strings.Trim(name, "`"))
	})
	if len(quoted)-len(others) < len(connectionFlags) {
		return quoted
	}
	return append(others, connectionGroup)
}

// longMeaning is the length above which only the first clause of a flag's meaning stands in its cell.
const longMeaning = 200

// writeTable writes a table of flags, with their fields in the configuration file if fields has
// them. The rest of a long meaning follows the table.
func (p *commandsPage) writeTable(options []option, fields map[string]string) {
	notes := ""
	for i, o := range options {
		if first, rest, ok := strings.Cut(o.meaning, "; "); ok && len(o.meaning) > longMeaning {
			o.meaning, notes = first+"; see below", notes+"\n`"+o.name+"`: "+rest+".\n"
		}
		header, names := "environment variable", "`"+o.variable+"`"
		if fields[o.name] != "" {
			header, names = "field, environment variable", "`"+fields[o.name]+"`, "+names
		}
		if i == 0 {
			fmt.Fprintf(p, "\n| flag | %s | default | description |\n|---|---|---|---|\n", header)
		}
		fmt.Fprintf(p, "| `%s%s` | %s | %s | %s |\n", o.name, o.value, names, o.byDefault, o.meaning)
	}
	p.WriteString(notes)
}

// commands.md says what the binary's help says.
func TestCommandsPage(t *testing.T) {
	testtier.Process(t)
	var fields []struct{ Field, Flag string }
	if err := json.Unmarshal([]byte(noria(t, "config", "fields", "--output", "json")), &fields); err != nil {
		t.Fatal(err)
	}
	p := commandsPage{fields: map[string]string{}}
	for _, f := range fields {
		p.fields[f.Flag] = f.Field
	}
	p.generate(commandsBelow(t, "noria", ""))
	head, _, _ := strings.Cut(read(t, reference+"commands.md"), generatedMark)
	want := head + generatedMark + p.String()
	if *update {
		if err := os.WriteFile(reference+"commands.md", []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, read(t, reference+"commands.md")); diff != "" {
		t.Errorf("commands.md (-help +page, -update rewrites it):\n%s", diff)
	}
}

// commands.md has every recorded command, and every flag in the section of its command, even if the help hides it.
func TestCommandsPageHasRecord(t *testing.T) {
	testtier.Process(t)
	page, sections := read(t, reference+"commands.md"), map[string]string{}
	for _, section := range regexp.MustCompile(`\n#+ noria `).Split(page, -1)[1:] {
		name, text, _ := strings.Cut(section, "\n")
		sections["noria "+name] = strings.Replace(text, connectionGroup, "`"+strings.Join(connectionFlags, "` `")+"`", 1)
	}
	sections["noria"], _, _ = strings.Cut(page, generatedMark)
	sections["noria serve"] += sections["noria"] // the introduction has the hidden flags
	sections["noria ratelimit"] += sections["noria serve"]
	for _, words := range readSurface(t, "flags.txt") {
		name, rest, _ := strings.Cut(strings.Join(words, " "), " --")
		own, variable, _ := strings.Cut(rest, " ")
		switch {
		case sections[name] == "":
			t.Errorf("commands.md lacks %s", name)
		case own == "":
		case !regexp.MustCompile("`--" + own + "[ `]").MatchString(sections[name]):
			t.Errorf("commands.md lacks %s --%s", name, own)
		case !strings.Contains(page, variable+"`"):
			t.Errorf("commands.md lacks the variable %s", variable)
		}
	}
}
