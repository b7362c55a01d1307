package llm

import "unicode/utf8"

// An output is an amount of output text.
type output struct {
	weight int64 // in tenths of a plain character
	events int64 // events with text, each at least one token
}

// Tenths of a token per character. Tokenizers range from 1/3 to 1 per digit and 0.7 to 2.5 per
// Chinese character. These values are within a factor of two of both ends.
const (
	digitTokens = 6  // also for letters of two bytes, such as Cyrillic
	wideTokens  = 13 // characters of three bytes or more
)

// weigh returns the weight of the characters that start in letters.
func weigh(letters []byte, charsPerToken int64) int64 {
	var plain, digits, wide int64
	for _, b := range letters {
		switch {
		case b >= '0' && b <= '9':
			digits++
		case b < utf8.RuneSelf:
			plain++
		case b >= 0xe0:
			wide++
		case b >= 0xc0:
			digits++
		}
	}
	return 10*plain + digits*max(10, digitTokens*charsPerToken) + wide*max(10, wideTokens*charsPerToken)
}

func (o output) tokensSince(earlier output, charsPerToken int64) int64 {
	perToken := 10 * charsPerToken
	return max((o.weight-earlier.weight+perToken-1)/perToken, o.events-earlier.events)
}

func (a *response) addOutput(letters []byte) {
	if a.clientGone {
		a.hasLateOutput = true
		return
	}
	a.output.weight += weigh(letters, a.charsPerToken)
}

// A word is a string in an unknown API's stream. It counts as output unless it looks like a name, ID or time.
type word struct {
	weight      int64
	isProse     bool // has a space, a non-ASCII character or a text key
	hasNonDigit bool
}

func (w *word) add(leaf key, letters []byte, charsPerToken int64) {
	w.weight += weigh(letters, charsPerToken)
	w.isProse = w.isProse || leaf == deltaKey || leaf >= outputKey && leaf <= repeatedKey
	for _, b := range letters {
		w.isProse = w.isProse || b == ' ' || b >= utf8.RuneSelf
		w.hasNonDigit = w.hasNonDigit || b < '0' || b > '9'
	}
}

func (a *response) endWord() {
	switch w := a.word; {
	case w.weight == 0, w.hasNonDigit && !w.isProse:
	case a.clientGone:
		a.hasLateOutput = true
	default:
		a.guess.weight += w.weight
	}
	a.word = word{}
}
