package policy

import (
	"fmt"
	"strings"
	"testing"
)

// wantAdvice checks that text has one advisory, which ends in want, or none if want is "".
func wantAdvice(t *testing.T, text, want string) {
	t.Helper()
	p := mustParse(t, text, nil)
	if got := p.Advisories(); len(got) != min(len(want), 1) || want != "" && !strings.HasSuffix(got[0], want) {
		t.Errorf("%s: got %q, want %q", text, got, want)
	}
	if warnings := p.Doubts(); strings.Contains(strings.Join(warnings, "\n"), "literally") {
		t.Errorf("%s: config check --strict would fail: %q", text, warnings)
	}
}

func TestOtherParameterSyntaxesGetAdvice(t *testing.T) {
	const whole = "a path parameter is a whole segment with a plain name, such as {id}"
	write := func(name string) string { return "is matched literally; write {" + name + "} for a path parameter" }
	for segment, want := range map[string]string{
		":id": write("id"), "<id>": write("id"), "<int:user_id>": write("user_id"), "<path:rest>": write("rest"),
		"[id]": write("id"), "[user-id]": write("user-id"), "[...slug]": write("slug"), "[[...slug]]": write("slug"),
		"<id>.json": whole, "v[version]": whole, "[id=integer]": whole, "<id": whole, "[1]": whole,
		"{id}": "", "id": "", "jobs:run": "", "...": "",
	} {
		wantAdvice(t, fmt.Sprintf("routes: {r: {path: '/users/%s/export'}}", segment), want)
	}
}

func TestMisspelledPlaceholdersGetAdvice(t *testing.T) {
	const all = "; expected one of limit, amount, message, status, retry_after"
	for rejection, want := range map[string]string{
		`html: '{{retry-after}}'`:                 `route r: "{{retry-after}}" in rejection.html is sent literally, did you mean {{retry_after}}?`,
		`json: '"{{limit}} {{ Retry After }}"'`:   `"{{ Retry After }}" in rejection.json is sent literally, did you mean {{retry_after}}?`,
		`html: '{{$limit}} {{$amount}}'`:          `did you mean {{limit}}?`,
		`html: '{{ user | upper }}'`:              all,
		`html: '{{ limit }} @media{a{margin:0}}'`: "",
		`json: '{"a":{"b":{{retry_after}}}}'`:     "",
	} {
		wantAdvice(t, "routes: {r: {rejection: {"+rejection+"}}}", want)
	}
}
