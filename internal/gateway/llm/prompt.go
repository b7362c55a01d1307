package llm

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/tiktoken-go/tokenizer/codec"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// partNames lists space-separated message field names. All other strings are model input.
type partNames struct {
	labels    string // negligible, such as types and IDs
	encrypted string
	files     string // files, their IDs and URLs
	urls      string // objects whose url points to a file
	stored    string // references to files of unknown size
}

// A partUse has a bit for each list of partNames that contains a name.
type partUse uint8

const (
	isLabel partUse = 1 << iota
	isEncrypted
	isFile
	hasURL
	isStored
)

// partUses has the names of all dialects.
//
//nolint:gochecknoglobals // a table that is only read
var partUses = collectPartUses()

func collectPartUses() map[string]partUse {
	all := map[string]partUse{}
	for _, d := range dialects {
		for i, names := range [...]string{d.parts.labels, d.parts.encrypted, d.parts.files, d.parts.urls, d.parts.stored} {
			for name := range strings.FieldsSeq(names) {
				all[name] |= 1 << i
			}
		}
	}
	return all
}

// messageTokens is the overhead of a message's role and delimiters.
const messageTokens = 4

// A prompt adds up the input of a model.
type prompt struct {
	options Options
	codec   *codec.Codec // nil for none
	left    int          // bytes that codec may still tokenize
	counter cachedCounter
	long    longStrings // of the body; may be nil

	tokens int64 // counted tokens
	chars  int64 // characters of the text that is not tokenized
	dense  int64 // extra weight of its digits and non-ASCII characters; see weigh

	hidden       Hidden
	usesObjects  bool // see Request.UsesStoredObjects; excludes stored responses
	usesItems    bool // refers to a stored response, or to an item of one
	conversation conversationFinder
}

// newPrompt requires defaults in o.
func newPrompt(o Options) *prompt {
	return &prompt{options: o, codec: codecOf(o.Tokenizer), left: maxTokenized, counter: o.TokenCache.counterFor(o.Caller, o.Tokenizer)}
}

func (p *prompt) estimate() int64 {
	return p.tokens + (p.chars+p.options.CharsPerToken-1)/p.options.CharsPerToken
}

// denseTokens returns the extra tokens for digits and non-Latin scripts that estimate omits.
func (p *prompt) denseTokens() int64 { return p.dense / (10 * p.options.CharsPerToken) }

// addText adds an escaped JSON string. Embedded base64 counts as a file.
func (p *prompt) addText(raw []byte) {
	p.conversation.addMessageText(raw)
	p.splitFiles(raw, func(plain []byte) {
		if p.codec != nil && len(plain) <= p.left {
			if tokens, ok := p.counter.count(plain, func() (int64, bool) { return countTokens(p.codec, unquoteJSON(plain)) }); ok {
				p.left -= len(plain)
				p.tokens += tokens
				return
			}
		}
		chars := p.long.charsOf(plain)
		p.chars += chars
		p.dense += sampleDensity(plain, chars, p.options.CharsPerToken)
	})
}

// sampleLen is in bytes.
const sampleLen = 512

// sampleDensity extrapolates raw's extra weight from its prefix.
func sampleDensity(raw []byte, chars, charsPerToken int64) int64 {
	var (
		buffer  [sampleLen]byte
		letters = buffer[:0]
	)
	for i := 0; i < min(len(raw), sampleLen); i++ {
		switch b := raw[i]; {
		case b == '\\' && raw[i+1] == 'u':
			letters, i = append(letters, jsonscan.FirstByteOf(jsonscan.Hex4(raw[i+2:i+6]))), i+5
		case b == '\\':
			letters, i = append(letters, ' '), i+1
		case utf8.RuneStart(b):
			letters = append(letters, b)
		}
	}
	sampled := int64(max(len(letters), 1))
	return max(weigh(letters, charsPerToken)-10*sampled, 0) * chars / sampled
}

// addDefinition adds JSON that is passed to the model unchanged, such as tools.
func (p *prompt) addDefinition(raw []byte) {
	if !bytes.Equal(raw, []byte("null")) {
		p.splitFiles(raw, func(plain []byte) { p.chars += charsOf(plain) })
	}
}

// splitFiles counts the base64 files in raw, and passes the rest to text.
func (p *prompt) splitFiles(raw []byte, text func([]byte)) {
	least := int(min(multiplyCapped(p.options.MediaTokens, p.options.CharsPerToken), 1<<20)) // shorter runs cost less as text
	for {
		begin, end := findBase64(raw, least)
		text(raw[:begin])
		if begin == end {
			return
		}
		p.tokens += p.options.MediaTokens
		raw = raw[end:]
	}
}

// addEncrypted estimates content such as encrypted reasoning by length, up to one file's cost.
func (p *prompt) addEncrypted(raw []byte) {
	p.conversation.addState(raw)
	p.tokens += min(p.long.charsOf(raw)/p.options.CharsPerToken, p.options.MediaTokens)
}

// addMessages adds text, a message, or a list of texts, messages or tokens. It returns the list
// length, for APIs that treat elements as separate prompts. Token lists and non-lists count as 1.
func (p *prompt) addMessages(c *cursor) (prompts int64) {
	switch c.peekByte() {
	case '[':
	case '{':
		p.addObject(c, storedPrompt)
		return 1
	default:
		p.addValue(c, "")
		return 1
	}
	numbers := false
	p.conversation.endMessage()
	c.readArray(func() {
		switch c.peekByte() {
		case '{':
			p.tokens += messageTokens
		case '"', '[':
		default:
			numbers = true
		}
		prompts++
		p.addElement(c, "")
		p.conversation.endMessage()
	})
	if numbers {
		return 1
	}
	return max(prompts, 1)
}

func (p *prompt) addValue(c *cursor, key string) {
	switch c.peekByte() {
	case '"':
		p.addString(c.readString(), key)
	case '{':
		p.addObject(c, key)
	case '[':
		c.readArray(func() { p.addElement(c, key) })
	default:
		c.readRaw()
	}
}

// addElement counts a number as one token.
func (p *prompt) addElement(c *cursor, key string) {
	switch b := c.peekByte(); {
	case b == '-', b >= '0' && b <= '9':
		c.readRaw()
		p.tokens++
	default:
		p.addValue(c, key)
	}
}

func (p *prompt) addObject(c *cursor, key string) {
	var kind, data []byte // the "type" and "data" values
	var id cursor         // before the "id" value
	before, isImage := p.hidden.Name, key == "image_url" || key == "image"
	var hasID, hasContent bool
	c.readObject(func(name string) {
		first := c.peekByte()
		switch name {
		case "id":
			id, hasID = *c, first == '"'
		case "role", "content", "encrypted_content":
			hasContent = hasContent || first != 'n'
		case "container_id":
			p.usesObjects = p.usesObjects || first == '"'
		}
		switch {
		case name == "input" && first == '{': // the arguments of a tool call
			p.addDefinition(c.readRaw())
		case name == "type" && first == '"':
			kind = c.readString()
			isImage = isImage || bytes.Contains(kind, []byte("image")) || string(kind) == "computer_screenshot"
		case (name == "mimeType" || name == "mime_type") && first == '"':
			isImage = isImage || bytes.HasPrefix(c.readString(), []byte("image"))
		case name == "data" && first == '"' && data == nil:
			data = c.readString()
		case name == "url" && first == '"':
			p.addURL(c.readString(), key)
		default:
			p.addValue(c, name)
		}
	})
	switch {
	case !hasID || hasContent || !isItemReference(kind):
	case key == "":
		p.addItemReference(id.readString())
	case key == "audio", key == storedPrompt:
		p.usesObjects = true
	}
	if isImage { // providers scale it down, so the estimate is about right
		p.hidden.Name = before
	}
	switch {
	case data == nil:
	case string(kind) == "text": // a document in plain text
		p.addText(data)
	case string(kind) == "redacted_thinking", string(kind) == "reasoning.encrypted":
		p.addEncrypted(data)
	default:
		p.addDocument(data)
		p.tokens += p.options.MediaTokens
	}
}

// addURL counts a URL as a file or text, depending on the enclosing key.
func (p *prompt) addURL(raw []byte, key string) {
	if partUses[key]&hasURL != 0 {
		p.addStored(raw)
		p.addDocument(raw)
		p.tokens += p.options.MediaTokens
		return
	}
	p.addText(raw)
}

func (p *prompt) addString(raw []byte, key string) {
	use := partUses[key]
	p.conversation.isUser = p.conversation.isUser || key == "role" && string(raw) == "user"
	if use&isStored != 0 {
		p.usesObjects = p.usesObjects || isAccountFile(key, raw)
		p.addStored(raw)
	}
	if use&(isStored|isFile) != 0 {
		p.addDocument(raw)
	}
	switch {
	case use&isLabel != 0:
	case use&isEncrypted != 0:
		p.addEncrypted(raw)
	case use&isFile != 0:
		p.tokens += p.options.MediaTokens
	default:
		p.addText(raw)
	}
}

// findBase64 returns the bounds of the first base64 run longer than least, which must be positive,
// or len(raw) twice.
func findBase64(raw []byte, least int) (begin, end int) {
	step := least/2 + 1 // every long run contains a probe
	for at := step; at < len(raw); at = max(at, end) + step {
		begin, end = at, at
		for begin > 0 && isBase64(raw, begin-1) {
			begin--
		}
		for end < len(raw) && isBase64(raw, end) {
			end++
		}
		if begin > 0 && raw[begin-1] == '\\' {
			begin += len(`u0000`) // these characters may belong to an escape
			if begin < end && raw[begin-1] == '\\' {
				begin-- // the backslash escapes the slash after it
			}
		}
		if end-begin > least {
			return begin, end
		}
	}
	return len(raw), len(raw)
}

// isBase64 accepts both alphabets and \/.
func isBase64(raw []byte, i int) bool {
	switch b := raw[i]; {
	case b >= 'a' && b <= 'z', b >= 'A' && b <= 'Z', b >= '0' && b <= '9':
		return true
	case b == '+', b == '/', b == '-', b == '_', b == '=':
		return true
	case b == '\\':
		return i+1 < len(raw) && raw[i+1] == '/'
	}
	return false
}
