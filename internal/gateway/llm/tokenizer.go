package llm

import (
	"fmt"
	"sync"
	"unicode/utf8"

	"github.com/tiktoken-go/tokenizer/codec"
)

// A Tokenizer counts the tokens of a text. The zero value is Chars.
type Tokenizer uint8

// The tokenizers. OpenAI's load on first use, in tens of milliseconds.
const (
	Chars  Tokenizer = iota // Options.CharsPerToken, rounded up: fast and usually sufficient
	O200k                   // OpenAI's o200k_base, exact for GPT-4o and later, but slower
	CL100k                  // OpenAI's cl100k_base, for GPT-4 and its embeddings
)

// String returns the name of t in a policy.
func (t Tokenizer) String() string {
	switch t {
	case Chars:
		return "chars"
	case O200k:
		return "o200k"
	case CL100k:
		return "cl100k"
	}
	return fmt.Sprintf("tokenizer(%d)", uint8(t))
}

// These bound tokenizer work per request. Time is quadratic in the longest word, which the client
// controls, and a megabyte would take 200ms of CPU.
const (
	maxTokenized = 256 << 10 // bytes of text; the rest counts by Options.CharsPerToken
	chunkLen     = 2 << 10   // bytes; splitting a word adds a token or two
)

// The tables of the tokenizers.
//
//nolint:gochecknoglobals // megabytes that all requests share, loaded on the first use and then only read
var (
	o200k  = sync.OnceValue(codec.NewO200kBase)
	cl100k = sync.OnceValue(codec.NewCl100kBase)
)

// codecOf returns nil for Chars.
func codecOf(t Tokenizer) *codec.Codec {
	switch t {
	case Chars:
	case O200k:
		return o200k()
	case CL100k:
		return cl100k()
	}
	return nil
}

func countTokens(c *codec.Codec, text string) (int64, bool) {
	var tokens int64
	for text != "" {
		piece := text[:prefixLen(text, chunkLen)]
		n, err := c.Count(piece)
		if err != nil {
			return 0, false
		}
		tokens += int64(n)
		text = text[len(piece):]
	}
	return tokens, true
}

// prefixLen returns the longest prefix within limit bytes that ends at a character boundary.
func prefixLen(text string, limit int) int {
	if len(text) <= limit {
		return len(text)
	}
	for n := limit; n > limit-utf8.UTFMax; n-- {
		if utf8.RuneStart(text[n]) {
			return n
		}
	}
	return limit // not UTF-8
}
