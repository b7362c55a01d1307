package policy

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy/strict"
)

var (
	currency  = regexp.MustCompile(`(?i)\$|\b(?:usd|dollars?)\b`)
	thousands = regexp.MustCompile(`\b[1-9]\d{0,2}(?:,\d{3})+\b`)
)

// withHint returns err, the error about the amount s of the unit u, with the amount that was probably meant. It tries s without a
// currency and commas, with the word quota, and as dollars.
func (u Unit) withHint(s string, err error) error {
	plain := thousands.ReplaceAllStringFunc(currency.ReplaceAllString(s, ""), func(n string) string { return strings.ReplaceAll(n, ",", "") })
	plain = strings.Join(strings.Fields(plain), " ")
	hasCurrency := currency.MatchString(s)
	guesses := []string{plain}
	if hasCurrency || strings.Contains(plain, " ") { // a number alone may as well lack the period of a rate
		guesses = append(guesses, "quota "+plain)
	}
	for _, guess := range guesses {
		if _, wrong := u.readAmount(guess); wrong == nil && (u == USD || !hasCurrency) {
			return fmt.Errorf("%w; did you mean %q?", err, guess)
		}
		if asMoney, wrong := USD.readAmount(guess); wrong == nil && (hasCurrency || asMoney.Tokens == 0 && strings.Contains(guess, ".")) {
			return fmt.Errorf("%w %q: unit %s requires whole numbers; for dollars, use unit: usd and %q", bucket.ErrLimit, strict.Clip(s), u, guess)
		}
	}
	return err
}
