package manual

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The noria and make commands in the manual's prose name subcommands, flags and targets that exist.
func TestInlineCommandsExist(t *testing.T) {
	known := map[string]bool{"noria help": true, "noria completion": true, "noria --version": true}
	hasSubcommands := map[string]bool{"make": true}
	for _, words := range readSurface(t, "flags.txt") {
		line, _, isFlag := strings.Cut(strings.Join(words, " "), " NORIA_")
		known[line] = true
		if !isFlag {
			hasSubcommands[strings.Join(words[:len(words)-1], " ")] = true
		}
	}
	for _, target := range findAll(`(?m)^([\w-]+):`, read(t, "../../Makefile")) {
		known["make "+target] = true
	}
	pages, err := filepath.Glob("../../docs/*/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("found no pages: %v", err)
	}
	subcommand := regexp.MustCompile(`^[a-z][a-z0-9-]*$`)
	for _, page := range append(pages, "../../README.md", "../../docs/README.md") {
		for _, line := range findAll("`((?:noria|make) [^`\n]+)`", read(t, page)) {
			name, rest, _ := strings.Cut(line, " ")
			args := strings.Fields(rest)
			for len(args) > 0 && hasSubcommands[name] && subcommand.MatchString(args[0]) {
				name, args = name+" "+args[0], args[1:]
			}
			if !known[name] {
				t.Errorf("%s: %s does not exist", page, name)
			}
			for _, flag := range findAll(` (--[a-z0-9-]+)`, line) {
				if flag != "--help" && !known[name+" "+flag] {
					t.Errorf("%s: %s has no flag %s", page, name, flag)
				}
			}
		}
	}
}
