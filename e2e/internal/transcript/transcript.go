// Package transcript finds commands with their expected output in a Markdown page, and compares it with their real
// output.
//
// This package is part of Noria's own test tooling.
//
// A block that begins with ```console is a transcript. A line that starts with "$ " is a command, and the lines up to
// the next command are its output.
//
//	$ noria check user:42 "100/s burst 200"
//	allowed, 199 left ...
//
// In the output, "..." stands for any text in a line, and a line with only "..." for any number of lines. A command
// that ends with a backslash continues on the next line. A command without output lines may print anything. If the exit
// status is not 0, the last line of the output is "# exit status 1", with the right number.
package transcript

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A Command is a command with its expected output.
type Command struct {
	Line   int      // line number in the page, from 1
	Text   string   // for a shell
	Output []string // expected lines; nil for anything
	Status int      // expected exit status
}

// String returns the line number and the text of the command.
func (c Command) String() string { return fmt.Sprintf("line %d: $ %s", c.Line, c.Text) }

// Parse returns the commands of all transcripts in a page, in order. Errors name the line.
func Parse(page string) ([]Command, error) {
	var all []Command
	inside := false
	for i, line := range strings.Split(page, "\n") {
		text := strings.TrimSpace(line)
		switch {
		case !inside && text == "```console":
			inside = true
			all = append(all, Command{Line: -1}) // ends the output of the previous block
		case inside && text == "```":
			inside = false
		case inside:
			if err := addLine(&all, i+1, line); err != nil {
				return nil, err
			}
		}
	}
	if inside {
		return nil, errors.New("a ```console block does not end")
	}
	return finishCommands(all), nil
}

// Files returns the files of a page by name. A file is a fenced block whose first line is a comment with only its name,
// such as "# noria.yaml".
func Files(page string) map[string]string {
	files := map[string]string{}
	for _, m := range regexp.MustCompile("(?ms)^```\\w+\n(# ([\\w.-]+)\n.*?)^```$").FindAllStringSubmatch(page, -1) {
		files[m[2]] = m[1]
	}
	return files
}

func addLine(all *[]Command, number int, line string) error {
	last := &(*all)[len(*all)-1]
	if text, ok := strings.CutPrefix(line, "$ "); ok {
		*all = append(*all, Command{Line: number, Text: text})
		return nil
	}
	if last.Line < 0 {
		return fmt.Errorf("line %d: a transcript starts with a command, \"$ ...\", not with %q", number, line)
	}
	if len(last.Output) == 0 && strings.HasSuffix(last.Text, `\`) {
		last.Text += "\n" + line
		return nil
	}
	if status, ok := strings.CutPrefix(line, "# exit status "); ok {
		var err error
		if last.Status, err = strconv.Atoi(status); err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
		return nil
	}
	last.Output = append(last.Output, line)
	return nil
}

// finishCommands removes the markers for the start of a block, and empty lines at the end of outputs.
func finishCommands(all []Command) []Command {
	var commands []Command
	for _, c := range all {
		if c.Line < 0 {
			continue
		}
		for len(c.Output) > 0 && strings.TrimSpace(c.Output[len(c.Output)-1]) == "" {
			c.Output = c.Output[:len(c.Output)-1]
		}
		commands = append(commands, c)
	}
	return commands
}

// Match reports whether output matches the expected output of c.
func (c Command) Match(output string) bool {
	if c.Output == nil {
		return true
	}
	return matchLines(c.Output, strings.Split(strings.TrimRight(output, "\n"), "\n"))
}

func matchLines(want, got []string) bool {
	for i, w := range want {
		if strings.TrimSpace(w) == "..." {
			for skip := range len(got) - i + 1 {
				if matchLines(want[i+1:], got[i+skip:]) {
					return true
				}
			}
			return false
		}
		if i >= len(got) || !matchText(strings.TrimRight(w, " "), strings.TrimRight(got[i], " \r")) {
			return false
		}
	}
	return len(got) == len(want)
}

// matchText reports whether got matches want, in which "..." stands for any text.
func matchText(want, got string) bool {
	parts := strings.Split(want, "...")
	if len(parts) == 1 {
		return want == got
	}
	rest, ok := strings.CutPrefix(got, parts[0])
	if !ok {
		return false
	}
	last := len(parts) - 1
	for _, part := range parts[1:last] {
		at := strings.Index(rest, part)
		if at < 0 {
			return false
		}
		rest = rest[at+len(part):]
	}
	return strings.HasSuffix(rest, parts[last])
}
