// Command plain finds sentences that a reader must parse twice, because a clause starts with a bare "who" or "what".
// plain_test.go has examples.
//
// It reads the comments of all Go files and all Markdown pages below the current folder, or below the folders that are
// its arguments:
//
//	go run ./e2e/plain                       # print these sentences, and fail if there are more than allowed.txt says
//	go run ./e2e/plain -sample 100 -seed 7   # print 100 random sentences of comments for a person to judge
package main

import (
	_ "embed"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// allowed is the number of unclear sentences that the repository may have. It may only fall.
//
//go:embed allowed.txt
var allowed string

func main() {
	sample := flag.Int("sample", 0, "print this many random sentences of comments instead")
	seed := flag.Uint64("seed", 1, "draw the sample that belongs to this number")
	flag.Parse()

	all, err := readTree(os.DirFS("."), flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "plain:", err)
		os.Exit(2)
	}
	if *sample > 0 {
		printAll(os.Stdout, draw(all, *sample, *seed))
		return
	}
	limit, err := strconv.Atoi(strings.TrimSpace(allowed))
	if err != nil {
		fmt.Fprintln(os.Stderr, "plain: allowed.txt:", err)
		os.Exit(2)
	}
	found := slices.DeleteFunc(all, func(s sentence) bool { return !s.unclear() })
	printAll(os.Stdout, found)
	verdict, ok := compare(len(found), limit, flag.NArg() > 0)
	fmt.Fprintln(os.Stderr, "plain:", verdict)
	if !ok {
		os.Exit(1)
	}
}

// compare reports whether the number of unclear sentences is allowed, and returns a message about it. The message suggests a lower
// limit if the whole repository has fewer sentences than allowed, but not if only a part was read.
func compare(found, limit int, part bool) (verdict string, ok bool) {
	switch {
	case found > limit:
		return fmt.Sprintf(`%d sentences have a clause that starts with a bare "who" or "what", and %d are allowed: `+
			`name the thing instead ("the client that asked first")`, found, limit), false
	case found < limit && !part:
		return fmt.Sprintf("%d unclear sentences, and %d are allowed: write %d into e2e/plain/allowed.txt", found, limit, found), true
	}
	return fmt.Sprintf("%d unclear sentences, and %d are allowed", found, limit), true
}

var (
	bareWho = regexp.MustCompile(`(^|[,;:] |\b(for|of|by|to|from|with|than|as|and|but|or|that|lets|makes|tells|spares|says|is|are) )` +
		`([Ww]ho|[Ww]hom|[Ww]hoever)\b`)
	question = regexp.MustCompile(`^([Ww]ho|[Ww]hat)\b`)
	bareWhat = regexp.MustCompile(`^What |\b(of|for|by|with|from|than|but|and|to|as|in|makes) what \w+`)
)

// unclear reports whether a clause of s starts with a bare "who" or "what". Questions may, and so may titles ("What a
// fleet costs").
func (s sentence) unclear() bool {
	if strings.HasSuffix(s.text, "?") || s.title && question.MatchString(s.text) {
		return false
	}
	return bareWho.MatchString(s.text) || bareWhat.MatchString(s.text)
}

// draw picks n of the given sentences at random, from Go comments only, and keeps their order. The same seed draws the same
// sentences. draw leaves out notes of less than five words, such as "guarded by mu".
func draw(all []sentence, n int, seed uint64) []sentence {
	var from []sentence
	for _, s := range all {
		if strings.HasSuffix(s.file, ".go") && len(strings.Fields(s.text)) >= 5 {
			from = append(from, s)
		}
	}
	at := rand.New(rand.NewPCG(seed, 0)).Perm(len(from))
	at = at[:min(n, len(at))]
	slices.Sort(at)
	drawn := make([]sentence, len(at))
	for i, j := range at {
		drawn[i] = from[j]
	}
	return drawn
}

func printAll(w io.Writer, all []sentence) {
	for _, s := range all {
		fmt.Fprintf(w, "%s:%d: %s\n", s.file, s.line, s.text)
	}
}

// readTree returns the sentences of all files below the given places, or of the whole tree if there are none.
func readTree(tree fs.FS, places []string) ([]sentence, error) {
	if len(places) == 0 {
		places = []string{"."}
	}
	var all []sentence
	for _, place := range places {
		err := fs.WalkDir(tree, strings.TrimSuffix(place, "/"), func(name string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case d.IsDir():
				if base := d.Name(); base != "." && strings.HasPrefix(base, ".") || base == "testdata" || base == "node_modules" {
					return fs.SkipDir
				}
				return nil
			case !strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, ".md"):
				return nil
			}
			src, err := fs.ReadFile(tree, name)
			if err != nil {
				return err
			}
			read := readPage
			if strings.HasSuffix(name, ".go") {
				read = readComments
			}
			found, err := read(name, src)
			all = append(all, found...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}
