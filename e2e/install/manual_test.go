package install

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

var (
	fenced   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan = regexp.MustCompile("`[^`\n]*`")
	link     = regexp.MustCompile(`\]\(([^)\s]+)\)|(?:href|src)="([^"]+)"`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	markup   = regexp.MustCompile("\\]\\([^)]*\\)|[\\[`]")
	notSlug  = regexp.MustCompile(`[^\pL\pN _-]`)
	pagePath = regexp.MustCompile(`(?:^|[^\w/.-]|\.\./|/blob/main/)(docs/[\w/-]+\.(?:md|yaml)(?:#[\w-]+)?)`)
)

// The README leads to every page of the manual, and the index lists it. All links, anchors and paths of pages exist.
func TestManual(t *testing.T) {
	for _, fault := range findBrokenLinks(t, os.DirFS(root(t))) {
		t.Error(fault)
	}
}

func TestBrokenLinksAreDetected(t *testing.T) {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"README.md":      "[index](docs/README.md) <img src=\"gone.png\">",
		"docs/README.md": "[a](x/a.md#the-b-flag) [a](x/a.md#comment) [gone](gone.md) `[code](none.md)`",
		"docs/x/a.md":    "## The `b` flag\n```sh\n# comment\n```\n[b](b.md)\n",
		"docs/x/b.md":    "[a](a.md)",
		"docs/x/lost.md": "",
		"cmd/main.go":    "// See docs/a.md and docs/x/a.md.",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	want := []string{
		"README.md: gone.png does not exist",
		"cmd/main.go: docs/a.md does not exist",
		"docs/README.md: docs/gone.md does not exist",
		"docs/README.md: docs/x/a.md has no heading #comment",
		"docs/x/b.md: the index does not list it",
		"docs/x/lost.md: the index does not list it",
	}
	if diff := cmp.Diff(want, findBrokenLinks(t, files)); diff != "" {
		t.Errorf("faults (-want +got):\n%s", diff)
	}
}

func findBrokenLinks(t *testing.T, repo fs.FS) (faults []string) {
	t.Helper()
	const index = "docs/README.md"
	texts, links := readTexts(t, repo), map[string][]string{}
	anchorsByFile := map[string][]string{}
	for name, text := range texts {
		if path.Ext(name) == ".md" {
			anchorsByFile[name] = anchors(text)
		}
	}
	for name, text := range texts {
		links[name] = linksOf(name, text)
		for _, target := range links[name] {
			file, anchor, _ := strings.Cut(target, "#")
			if _, err := fs.Stat(repo, file); err != nil {
				faults = append(faults, name+": "+file+" does not exist")
			} else if anchor != "" && path.Ext(file) == ".md" && !slices.Contains(anchorsByFile[file], anchor) {
				faults = append(faults, name+": "+file+" has no heading #"+anchor)
			}
		}
	}
	if !slices.Contains(links["README.md"], index) {
		faults = append(faults, "README.md: it has no link to the index")
	}
	for name := range texts {
		inManual := strings.HasPrefix(name, "docs/")
		listed := slices.ContainsFunc(links[index], func(target string) bool {
			return target == name || strings.HasPrefix(target, name+"#")
		})
		if inManual && name != index && !listed {
			faults = append(faults, name+": the index does not list it")
		}
	}
	slices.Sort(faults)
	return faults
}

// readTexts returns the pages of a repository by their paths, and the other files that may name a page.
func readTexts(t *testing.T, repo fs.FS) map[string]string {
	t.Helper()
	kinds := []string{".md", ".go", ".yaml", ".yml", ".tpl", ".txt", ".json", ".sh", ".service", ".html", ".js", ".proto"}
	texts := map[string]string{}
	err := fs.WalkDir(repo, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." &&
			(d.Name()[0] == '.' || slices.Contains([]string{"testdata", "node_modules", "dist", "bin"}, d.Name())):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(kinds, path.Ext(name)) || d.Name() == "manual_test.go":
			return nil
		}
		text, err := fs.ReadFile(repo, name)
		texts[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

// linksOf returns the paths of pages that a file names, and the relative links of a page. All start
// at the top of the repository.
func linksOf(name, text string) (all []string) {
	for line := range strings.Lines(text) {
		if !strings.Contains(line, "docs/") { // much faster than the expression
			continue
		}
		for _, m := range pagePath.FindAllStringSubmatch(line, -1) {
			if path.Ext(name) != ".md" || strings.HasPrefix(m[0], "/blob/") {
				all = append(all, m[1])
			}
		}
	}
	if path.Ext(name) != ".md" {
		return all
	}
	for _, m := range link.FindAllStringSubmatch(codeSpan.ReplaceAllString(fenced.ReplaceAllString(text, ""), ""), -1) {
		switch target := m[1] + m[2]; {
		case strings.HasPrefix(target, "#"):
			all = append(all, name+target)
		case !strings.Contains(target, ":"):
			all = append(all, path.Join(path.Dir(name), target))
		}
	}
	return all
}

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(text string) (all []string) {
	seen := map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(text, ""), -1) {
		slug := strings.ReplaceAll(notSlug.ReplaceAllString(strings.ToLower(markup.ReplaceAllString(m[1], "")), ""), " ", "-")
		seen[slug]++
		if seen[slug] > 1 {
			slug += "-" + strconv.Itoa(seen[slug]-1)
		}
		all = append(all, slug)
	}
	return all
}
