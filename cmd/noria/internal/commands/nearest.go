package commands

import "github.com/noriahq/noria/bucket/policy/strict"

// didYouMean returns ", did you mean X?", where X is the known word that is most similar to the given one. It returns "" if none
// is similar. The argument quote is the format string for X.
func didYouMean(word string, known []string, quote string) string {
	return strict.DidYouMean(word, known, quote)
}
