package bucket

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// maxZone is in bytes.
const maxZone = 64

// loadZone loads an IANA time zone. It rejects names such as Local, which can differ between nodes.
func loadZone(name string) (*time.Location, error) {
	const example = `expected a name such as "Europe/Berlin"`
	shown := clip(name, maxFound)
	switch {
	case name == "UTC":
		return nil, errors.New(`time zone "UTC", expected "": it is the default`)
	case strings.EqualFold(name, "Local"), strings.EqualFold(name, "localtime"):
		return nil, fmt.Errorf("time zone %q differs between nodes, %s", shown, example)
	case !isZoneName(name):
		return nil, fmt.Errorf("%q is not a valid time zone name, %s", shown, example)
	}
	loc, err := time.LoadLocation(name)
	if err != nil {
		return nil, fmt.Errorf("time zone %q is not in this system's database, %s", shown, example)
	}
	return loc, nil
}

// isZoneName checks the IANA form: slash-separated, capitalized parts of letters, digits and _+-.
func isZoneName(name string) bool {
	before := byte('/')
	for i := range len(name) {
		c := name[i]
		switch {
		case 'A' <= c && c <= 'Z':
		case before != '/' && (symbolOf(c) != symbolOther || strings.IndexByte("/_+-", c) >= 0):
		default:
			return false
		}
		before = c
	}
	return before != '/' && len(name) <= maxZone
}

// canonicalZone corrects name's case. It returns "" for UTC, and unknown names unchanged.
func canonicalZone(name string) string {
	if strings.EqualFold(name, "UTC") {
		return ""
	}
	for _, spelling := range []string{name, titleCase(name), strings.ToUpper(name)} {
		if _, err := loadZone(spelling); err == nil {
			return spelling
		}
	}
	return name
}

// titleCase capitalizes each part, as in most zone names.
func titleCase(name string) string {
	b := []byte(strings.ToLower(name))
	for i := range b {
		if first := i == 0 || strings.IndexByte("/_-", b[i-1]) >= 0; first && 'a' <= b[i] && b[i] <= 'z' {
			b[i] -= 'a' - 'A'
		}
	}
	return string(b)
}
