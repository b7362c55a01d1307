package problem

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Sentence capitalizes text, which may be that of a Go error. Details start with a capital letter
// and have no final period. A leading field path, such as checks[1].limit, is case-sensitive and
// stays as it is.
func Sentence(text string) string {
	if word, _, _ := strings.Cut(text, " "); word == "" || word[0] < 'a' || word[0] > 'z' || strings.ContainsAny(word, "[._/") {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// RetryHint returns the sentence that ends the detail of a temporary rejection, such as ". Retry in
// 1h 30m". Like Retry-After, it rounds wait up to whole seconds, and is at least 1s. It returns ""
// for bucket.Never.
func RetryHint(wait time.Duration) string {
	if wait == bucket.Never {
		return ""
	}
	left := int64((max(wait, 1)-1)/time.Second) + 1
	hint := append(make([]byte, 0, 32), ". Retry in"...)
	for _, unit := range [...]struct {
		seconds int64
		symbol  byte
	}{{86400, 'd'}, {3600, 'h'}, {60, 'm'}, {1, 's'}} {
		if n := left / unit.seconds; n > 0 {
			hint = append(strconv.AppendInt(append(hint, ' '), n, 10), unit.symbol)
		}
		left %= unit.seconds
	}
	return string(hint)
}

// RetryIn sets p.After, appends the matching RetryHint to p.Detail, and returns p.
func (p *Problem) RetryIn(wait time.Duration) *Problem {
	p.Detail += RetryHint(wait)
	return p.RetryAfter(wait)
}

// Reason returns p.Detail without its RetryHint. Use it to store or group rejections, because the
// hint changes with time.
func (p *Problem) Reason() string { return strings.TrimSuffix(p.Detail, RetryHint(p.After)) }

// Message returns the text for error formats that have only one message field. It omits a title
// that the detail would repeat.
func (p *Problem) Message() string {
	if p.DeniedBy != "" || p.Status == http.StatusTooManyRequests || strings.HasPrefix(p.Detail, p.Title) {
		return p.WithHelp(p.Detail)
	}
	return p.Title + ": " + p.Detail
}

// WithHelp returns text, followed by p.Help if there is one.
func (p *Problem) WithHelp(text string) string {
	if p.Help == "" {
		return text
	}
	return text + ". " + p.Help
}
