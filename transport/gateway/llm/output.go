package llm

import "unicode/utf8"

// An output is an amount of output text.
type output struct {
	weight int64 // the estimate of its tokens, in tenths of a plain character
	events int64 // number of events with text, each of which has at least one token
}

// These are the tokens of one character in tenths. Tokenizers differ widely: a digit is a third of a token or a whole one, and
// a Chinese character is 0.7 to 2.5 tokens. The values are within a factor of two of both ends.
const (
	digitTokens = 6  // also for letters of two bytes, such as Cyrillic
	wideTokens  = 13 // characters of three bytes or more
)

// weigh returns the estimate for the characters that begin in letters, in tenths of a plain character.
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

// tokensSince returns the estimate of the tokens that o has beyond earlier.
func (o output) tokensSince(earlier output, charsPerToken int64) int64 {
	perToken := 10 * charsPerToken
	return max((o.weight-earlier.weight+perToken-1)/perToken, o.events-earlier.events)
}

// addOutput records output text.
func (a *answer) addOutput(letters []byte) {
	if a.isLeft {
		a.isBeyond = true
		return
	}
	a.output.weight += weigh(letters, a.charsPerToken)
}

// A word is a string in the stream of an unknown API. It counts as output unless it looks like a name, an ID or a time.
type word struct {
	weight     int64
	isProse    bool // it has a blank or a character outside of ASCII, or its key is one for text
	isNoNumber bool
}

// add reads a piece of the string, which stands under the key leaf.
func (w *word) add(leaf key, letters []byte, charsPerToken int64) {
	w.weight += weigh(letters, charsPerToken)
	w.isProse = w.isProse || leaf == deltaKey || leaf >= outputKey && leaf <= repeatedKey
	for _, b := range letters {
		w.isProse = w.isProse || b == ' ' || b >= utf8.RuneSelf
		w.isNoNumber = w.isNoNumber || b < '0' || b > '9'
	}
}

// endWord ends the current word.
func (a *answer) endWord() {
	switch w := a.word; {
	case w.weight == 0, w.isNoNumber && !w.isProse:
	case a.isLeft:
		a.isBeyond = true
	default:
		a.guess.weight += w.weight
	}
	a.word = word{}
}
