// Command tiers runs the tests of some tiers, and reports the slowest tests and the skips. The Makefile calls it:
//
//	tiers -tier unit,slow [-race on] [-p N] [-log FILE] [-- GO TEST FLAGS]   # test the module in this directory
//	tiers -report [-strict] -log FILE                                        # summarize those runs
//
// A test declares its tier with directives in its doc comment; .github/CONTRIBUTING.md lists them. Directives above the package
// clause of a test file set the defaults of the whole directory. Plain "go test" ignores them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strings"
)

func main() {
	var (
		r      = runner{dir: ".", out: os.Stdout}
		tiers  = flag.String("tier", "unit", "comma-separated tiers to run")
		log    = flag.String("log", os.DevNull, "file to which runs append their results")
		report = flag.Bool("report", false, "summarize the log instead of running tests")
		strict = flag.Bool("strict", false, "with -report, fail if a test was skipped without //test:mayskip")
	)
	flag.StringVar(&r.goCommand, "go", "go", "the go command")
	flag.StringVar(&r.race, "race", "", "use the race detector, for the tests with this value of //test:race")
	flag.IntVar(&r.jobs, "p", runtime.GOMAXPROCS(0), "packages to test concurrently")
	flag.Parse()
	r.tiers, r.flags = strings.Split(*tiers, ","), flag.Args()

	var (
		results []result
		err     error
	)
	if *report {
		if results, err = readLog(*log); err == nil {
			err = summarize(os.Stdout, results, *strict)
		}
	} else {
		results, err = r.run(context.Background())
		err = errors.Join(err, appendLog(*log, results))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "tiers:", err)
		os.Exit(1)
	}
}
