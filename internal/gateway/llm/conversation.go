package llm

import "github.com/cespare/xxhash/v2"

// A Conversation has hashes that stay the same from turn to turn. Each is 0 if the call lacks it.
type Conversation struct {
	State    uint64 // of the first item that only the issuing account can read: encrypted, or the ID of a stored one
	CacheKey uint64 // of prompt_cache_key
	Opening  uint64 // of the text of the first user message

	// IsStored is set for a call to the Responses API that creates or refers to stored responses, and
	// to no other stored object. Such a conversation can begin in any account.
	IsStored bool
}

// Conversation returns what identifies the conversation that q begins or continues.
func (q *Request) Conversation() Conversation { return q.conversation }

// A conversationFinder derives a Conversation while a prompt is read.
type conversationFinder struct {
	Conversation
	text   uint64 // the hash of the current message's text, until Opening is set
	isUser bool   // the current message is from the user
}

func (f *conversationFinder) addState(raw []byte) {
	const uniquePrefix = 256 // bytes; ciphertexts differ from the start
	if f.State == 0 && len(raw) > 0 {
		f.State = xxhash.Sum64(raw[:min(len(raw), uniquePrefix)]) | 1
	}
}

func (f *conversationFinder) addMessageText(raw []byte) {
	if f.Opening == 0 {
		f.text = 31*f.text + xxhash.Sum64(raw)
	}
}

// endMessage also precedes the first message.
func (f *conversationFinder) endMessage() {
	if f.Opening == 0 && f.isUser {
		f.Opening = f.text
	}
	f.text, f.isUser = 0, false
}
