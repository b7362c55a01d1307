package policy

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

var (
	currency  = regexp.MustCompile(`(?i)\$|\b(?:usd|dollars?)\b`)
	thousands = regexp.MustCompile(`\b[1-9]\d{0,2}(?:,\d{3})+\b`)
)

// withHint adds a suggested correction to err, the parse error for s.
func (u Unit) withHint(s string, err error) error {
	plain := thousands.ReplaceAllStringFunc(currency.ReplaceAllString(s, ""), func(n string) string {
		return strings.ReplaceAll(n, ",", "")
	})
	plain = strings.Join(strings.Fields(plain), " ")
	hasCurrency := currency.MatchString(s)
	guesses := []string{plain}
	if hasCurrency || strings.Contains(plain, " ") { // a bare number could equally be a rate without its period
		guesses = append(guesses, "quota "+plain)
	}
	for _, guess := range guesses {
		if _, parseErr := u.readAmount(guess); parseErr == nil && (u == USD || !hasCurrency) {
			return fmt.Errorf("%w; did you mean %q?", err, guess)
		}
		if asMoney, parseErr := USD.readAmount(guess); parseErr == nil &&
			(hasCurrency || asMoney.Tokens == 0 && strings.Contains(guess, ".")) {
			return fmt.Errorf("%w %q: unit %s requires whole numbers; for dollars, use unit: usd and %q",
				bucket.ErrLimit, strict.Clip(s), u, guess)
		}
	}
	return err
}
