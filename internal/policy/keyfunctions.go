package policy

import (
	"strings"

	"golang.org/x/text/unicode/norm"
)

// maxNFKCBytes is the length of the longest value that nfkc normalizes. The result can be 11 times
// as long, and keys are computed before any limit applies. Every spelling of the longest email
// address fits: 254 characters of up to four bytes.
const maxNFKCBytes = 1024

// keyFunctions are the functions around a key part, which give several spellings one bucket. Their
// nesting in the policy does not matter.
type keyFunctions struct{ nfkc, trim, lower bool }

func (f keyFunctions) with(other keyFunctions) keyFunctions {
	return keyFunctions{nfkc: f.nfkc || other.nfkc, trim: f.trim || other.trim, lower: f.lower || other.lower}
}

func (f keyFunctions) normalize(value string) string {
	if f.trim { // first, so that padding cannot make a name too long for nfkc
		value = strings.TrimFunc(value, isBlank)
	}
	isNormalized := f.nfkc && len(value) <= maxNFKCBytes
	if isNormalized { // before the others, because it creates spaces and capitals: U+210C is H
		value = norm.NFKC.String(value)
		if f.trim {
			value = strings.TrimFunc(value, isBlank)
		}
	}
	if f.lower {
		value = strings.ToLower(value)
		if isNormalized { // some letters combine with an accent only in lowercase
			value = norm.NFKC.String(value)
		}
	}
	return value
}
