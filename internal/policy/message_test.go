package policy

import (
	"strings"
	"testing"
)

// A limit's message is one short line.
func TestLimitMessage(t *testing.T) {
	for text, want := range map[string]string{
		`" Ask for $5 more\n"`:   "Ask for $5 more",
		`"two\nlines"`:           "expected one line",
		`"\e[2J"`:                "control characters",
		strings.Repeat("a", 301): "expected at most 300",
	} {
		p, err := Parse("noria.yaml", []byte("limits: {a: {limit: 1/s, message: "+text+"}}\nroutes: {r: {limits: [a]}}"), nil)
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && p.Routes[0].Limits[0].Message != want {
			t.Errorf("message %s: error %v, expected %q", text, err, want)
		}
	}
}
