package cli

import (
	"fmt"
	"io"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// Stamps are the facts about its sources that were written into a binary. Unknown ones are "".
type Stamps struct {
	Version, Commit, Date string // from the linker
	Archived              string // from git archive
}

// unknownVersion is the version of a binary whose commit is unknown.
const unknownVersion = "v0.0.0-unknown"

// A Version describes the sources of a binary.
type Version struct {
	Version  string `json:"version"`            // the version that Go gives the module at Commit, even if the binary was built in another way
	Commit   string `json:"commit,omitempty"`   // unknown to a binary that was built outside a checkout
	Modified bool   `json:"modified,omitempty"` // whether the checkout had changes beyond Commit
	Date     string `json:"date,omitempty"`     // of Commit
	Go       string `json:"go"`
	Platform string `json:"platform"`
	Protocol int    `json:"protocol"` // the newest protocol that it speaks with other nodes
	Oldest   int    `json:"oldest"`   // the oldest protocol that it accepts from them
}

// Resolve returns the version of this binary.
func (s Stamps) Resolve() Version {
	return versionOf(debug.ReadBuildInfo()).fromArchive(s.Archived).stamped(s.Version, s.Commit, s.Date)
}

// versionOf returns the version in info. ok is false if the binary has no build info.
func versionOf(info *debug.BuildInfo, ok bool) Version {
	oldest, newest := protocol.Supported()
	v := Version{Version: unknownVersion, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH, Protocol: int(newest), Oldest: int(oldest)}
	if !ok {
		return v
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		v.Version = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value
		case "vcs.time":
			v.Date = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	if m := regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`).FindStringSubmatch(v.Version); m != nil && v.Commit == "" {
		if at, err := time.Parse(pseudoTime, m[1]); err == nil { // "go install" records no date
			v.Commit, v.Date = m[2], at.Format(time.RFC3339)
		}
	}
	return v
}

// fromArchive returns v with the commit that git archive has written into text, which is Stamps.Archived. If the
// template was not filled in, it returns v unchanged.
func (v Version) fromArchive(text string) Version {
	if strings.HasPrefix(text, "$") {
		return v
	}
	commit, rest, _ := strings.Cut(text, " ")
	date, described, _ := strings.Cut(rest, " ")
	return v.stamped(described, commit, date)
}

// stamped returns v with the values that the linker has set: see Stamps.
func (v Version) stamped(described, commit, date string) Version {
	if at, err := time.Parse(time.RFC3339, date); err == nil {
		v.Date = at.UTC().Format(time.RFC3339)
	}
	if commit != "" {
		v.Commit, v.Modified = strings.TrimSuffix(commit, "-dirty"), strings.HasSuffix(commit, "-dirty")
	}
	if described == "" && commit == "" {
		return v
	}
	v.Version = moduleVersion(described, v.Commit, v.Date)
	if v.Modified {
		v.Version += "+dirty"
	}
	return v
}

// pseudoTime is the format of the time in a version that Go generates for a commit without a tag.
const pseudoTime = "20060102150405"

// moduleVersion returns the version that Go gives to a commit. The argument described is the output of "git describe --tags" for
// that commit. If that output is already a version, it is returned as it is.
func moduleVersion(described, commit, date string) string {
	tag := described
	if m := regexp.MustCompile(`^(v.+)-\d+-g[0-9a-f]+$`).FindStringSubmatch(described); m != nil {
		tag = m[1]
	} else if tag != "" {
		return tag
	}
	at, _ := time.Parse(time.RFC3339, date) // without a date, this is the year 1
	end := at.UTC().Format(pseudoTime) + "-" + commit[:min(len(commit), 12)]
	dot := strings.LastIndex(tag, ".")
	switch patch, err := strconv.Atoi(tag[dot+1:]); {
	case tag == "":
		return "v0.0.0-" + end
	case strings.Contains(tag, "-") || err != nil: // a pre-release
		return tag + ".0." + end
	default:
		return fmt.Sprintf("%s.%d-0.%s", tag[:dot], patch+1, end)
	}
}

// Text prints v for people.
func (v Version) Text(w io.Writer) {
	fmt.Fprintf(w, "noria %s\n", v.Version)
	commit := v.Commit
	if commit == "" {
		commit = "unknown (built without Git)"
	}
	if v.Modified {
		commit += ", modified"
	}
	rows := []string{Row("  commit", commit)}
	if v.Date != "" {
		rows = append(rows, Row("  date", v.Date))
	}
	Table(w, append(rows, Row("  go", v.Go+" "+v.Platform), Row("  protocol", fmt.Sprintf("%d, accepts %d and newer", v.Protocol, v.Oldest)))...)
}
