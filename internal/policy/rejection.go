package policy

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"regexp"
	"strconv"
	"time"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A Rejection has a route's own response bodies for requests that a limit denies. Each is a template
// with the placeholders {{limit}}, {{amount}}, {{message}}, {{status}} and {{retry_after}}, or "".
type Rejection struct{ JSON, HTML string }

// A Denial has the values of a Rejection's placeholders.
type Denial struct {
	Limit, Amount, Message string // the limit's name, its text such as "100/m", and its message
	Status                 int
	RetryAfter             time.Duration // shown in whole seconds, rounded up; 0 if a retry does not help
}

const maxRejection = 64 << 10

var rejectionPlaceholder = regexp.MustCompile(`\{\{ *([\w.]+) *\}\}`)

// RenderJSON returns r.JSON with d's values, which are escaped for JSON strings.
func (r Rejection) RenderJSON(d Denial) string {
	return d.render(r.JSON, func(text string) string {
		quoted, _ := json.Marshal(text) // a string always encodes
		return string(quoted[1 : len(quoted)-1])
	})
}

// RenderHTML returns r.HTML with d's values, which are escaped for text and quoted attributes.
func (r Rejection) RenderHTML(d Denial) string { return d.render(r.HTML, html.EscapeString) }

func (d Denial) render(template string, escape func(string) string) string {
	return rejectionPlaceholder.ReplaceAllStringFunc(template, func(placeholder string) string {
		text, _ := d.value(rejectionPlaceholder.FindStringSubmatch(placeholder)[1])
		return escape(text)
	})
}

func (d Denial) value(name string) (text string, ok bool) {
	switch name {
	case "limit":
		return d.Limit, true
	case "amount":
		return d.Amount, true
	case "message":
		return d.Message, true
	case "status":
		return strconv.Itoa(d.Status), true
	case "retry_after":
		return strconv.FormatInt(int64((d.RetryAfter+time.Second-1)/time.Second), 10), true
	}
	return "", false
}

func (a *builder) rejectionFields(r *Route) ([]field, func(position)) {
	body := valueSpec{kind: "text", maxBytes: maxRejection}
	return []field{
		scalarField("json", "JSON body, with {{limit}}, {{amount}}, {{message}}, {{status}} and {{retry_after}}",
			body, &r.Rejection.JSON, "", parseJSONRejection),
		scalarField("html", "HTML body with the same placeholders, for clients that accept text/html",
			body, &r.Rejection.HTML, "", parseRejection),
	}, func(at position) {
		if r.Kind != HTTP {
			a.addErrorf(at, "routes.%s.rejection requires kind http, because clients of kind %s need their protocol's errors; "+
				"set the limit's message instead", r.Name, r.Kind)
		}
	}
}

func parseRejection(template string) (string, error) {
	for _, match := range rejectionPlaceholder.FindAllStringSubmatch(template, -1) {
		if _, ok := (Denial{}).value(match[1]); !ok {
			return "", fmt.Errorf("unknown placeholder %s; expected limit, amount, message, status or retry_after", match[0])
		}
	}
	return strict.Text(template)
}

func parseJSONRejection(template string) (string, error) {
	if _, err := parseRejection(template); err != nil {
		return "", err
	}
	const text = "a \"text\"" // valid only within a string
	if !json.Valid([]byte(Rejection{JSON: template}.RenderJSON(Denial{text, text, text, 429, time.Minute}))) {
		return "", errors.New(`expected JSON with text placeholders in strings, such as '{"error": "{{limit}}", "retry": {{retry_after}}}'`)
	}
	return template, nil
}
