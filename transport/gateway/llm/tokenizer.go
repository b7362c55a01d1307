package llm

import (
	"fmt"
	"sync"
	"unicode/utf8"

	"github.com/tiktoken-go/tokenizer/codec"
)

// A Tokenizer counts the tokens of a text. The zero value is Chars.
type Tokenizer uint8

// The tokenizers. Those of OpenAI are loaded by the first request that needs them, which takes some tens of
// milliseconds.
const (
	Chars  Tokenizer = iota // one token per Options.CharsPerToken characters, rounded up: fast, and good enough for most uses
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

// ParseTokenizer returns the tokenizer with the given name, as String returns it. An empty name stands for Chars.
func ParseTokenizer(name string) (Tokenizer, error) {
	switch name {
	case "", "chars":
		return Chars, nil
	case "o200k":
		return O200k, nil
	case "cl100k":
		return CL100k, nil
	}
	return 0, fmt.Errorf("unknown tokenizer %q, expected chars, o200k or cl100k", name)
}

// These limits bound the work of a tokenizer for one request. Its time grows with the square of the longest word, which
// the client chooses. A prompt of a megabyte would occupy a processor for a fifth of a second.
const (
	mostTokenized = 256 << 10 // bytes of text; the rest counts by Options.CharsPerToken
	pieceLen      = 2 << 10   // bytes that are tokenized at once; cutting a word adds a token or two
)

// The tables of the tokenizers.
//
//nolint:gochecknoglobals // megabytes that all requests share, loaded on the first use and then only read
var (
	o200k  = sync.OnceValue(codec.NewO200kBase)
	cl100k = sync.OnceValue(codec.NewCl100kBase)
)

// codecOf returns the codec of t, or nil for Chars.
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

// countTokens returns the number of tokens in text, or false if c fails.
func countTokens(c *codec.Codec, text string) (int64, bool) {
	var tokens int64
	for text != "" {
		piece := text[:cutLength(text, pieceLen)]
		n, err := c.Count(piece)
		if err != nil {
			return 0, false
		}
		tokens += int64(n)
		text = text[len(piece):]
	}
	return tokens, true
}

// cutLength returns the length of the longest prefix of text that ends between two characters and fits the given number of bytes.
func cutLength(text string, most int) int {
	if len(text) <= most {
		return len(text)
	}
	for n := most; n > most-utf8.UTFMax; n-- {
		if utf8.RuneStart(text[n]) {
			return n
		}
	}
	return most // not UTF-8
}
