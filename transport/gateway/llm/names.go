package llm

import "strings"

// A key is the meaning of a field name in the JSON of an answer.
type key uint8

const (
	noKey key = iota // a field that matters for neither output nor usage

	// Objects that may contain usage.
	choicesKey // in OpenAI's answers; also contains output
	deltaKey   // also contains the new output of an event
	messageKey // contains usage in Anthropic's first event, and output with Ollama and Cohere
	responseKey
	envelopeKey

	// Objects that contain counts.
	usageKey
	detailsKey // in usage: an object that splits up one of the counts
	billedKey  // in Cohere's usage: the tokens that are billed
	tokensKey  // in Cohere's usage: the tokens that the model read and wrote
	stepsKey   // in Anthropic's usage: a list of partial usages, which are added up
	statsKey   // in answers of Vertex: the counts of one of several texts

	// Fields that contain output.
	outputKey    // a list or an object with output
	candidateKey // a list in Gemini's answers
	contentKey   // the whole output, or a part of it
	textKey      // output text, if it is inside one of the fields above
	writtenKey   // output text at any place
	repeatedKey  // output text, except at the top level of a server-sent event, where it repeats the whole output
	argumentsKey // the arguments of a tool call

	// Counts of tokens. firstCount is the first of them.
	promptKey    // all input tokens, including those from a cache
	inputKey     // input tokens; if the usage has readKey or madeKey, those tokens are not included
	toolKey      // input tokens of tool results, which promptKey does not include
	outKey       // output tokens
	thoughtsKey  // reasoning tokens that outKey does not include
	reasoningKey // reasoning tokens that outKey includes, unless its count is the smaller one
	totalKey     // input and output tokens together
	cachedKey    // input tokens from a cache, which promptKey or inputKey includes
	readKey      // input tokens from a cache, which inputKey does not include
	madeKey      // input tokens that were written to a cache, which inputKey does not include
	topInKey     // input tokens, in a field that is not inside of usage
	topOutKey    // output tokens, in a field that is not inside of usage

	keys // the number of keys
)

const firstCount = promptKey

// answerNames has the names of fields in answers, by their meaning. Blanks separate several names with the same meaning. A name has
// at most nameLen bytes.
type answerNames [keys]string

// keyOf returns the meaning of name, which has at most nameLen bytes. It ignores case, _ and -, because providers write the same
// names as input_tokens or inputTokens.
func keyOf(name []byte) key {
	var plain [nameLen]byte
	n := 0
	for _, b := range name {
		switch {
		case b == '_' || b == '-':
			continue
		case b >= 'A' && b <= 'Z':
			b += 'a' - 'A'
		}
		plain[n] = b
		n++
	}
	return answerKeys[answerKeys.find(plain[:n])].key
}

// A keyTable is a hash table of names, in lower case and without _ and -. Most names in an answer are not in the table, and
// their lookup ends at the first empty slot. With a Go map, keyOf takes nearly twice as long.
type keyTable [256]struct {
	name string
	key  key
}

// find returns the slot of name, or the empty slot where it belongs.
func (t *keyTable) find(name []byte) (at uint8) {
	if n := len(name); n > 0 {
		at = name[0]*5 ^ name[n/2]*23 ^ name[n-1]*89 ^ uint8(n)*7
	}
	for t[at].name != "" && t[at].name != string(name) {
		at++
	}
	return at
}

// answerKeys has the names of all dialects.
//
//nolint:gochecknoglobals // a table that is only read
var answerKeys = newKeyTable()

func newKeyTable() *keyTable {
	t := new(keyTable)
	for _, d := range dialects {
		for k, names := range d.answer {
			for name := range strings.FieldsSeq(names) {
				plain := strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(name))
				at := t.find([]byte(plain))
				t[at].name, t[at].key = plain, key(k)
			}
		}
	}
	return t
}
