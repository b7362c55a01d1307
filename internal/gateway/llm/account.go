package llm

import (
	"bytes"
	"path"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// geminiFileHost is the host in the URIs of files that were uploaded to Gemini.
const geminiFileHost = "generativelanguage.googleapis.com"

// storedPrompt is the key of an object that stands in place of a list of messages, such as a prompt template.
const storedPrompt = "prompt"

// HasSeparateLimit reports whether q requests a speed or service tier with its own capacity, so that
// its rejection says nothing about ordinary calls. Unknown tiers count as separate.
func (q *Request) HasSeparateLimit() bool {
	return q.Speed == "fast" || isSeparateTier(q.ServiceTier) || isSeparateTier(q.headerTier)
}

func isSeparateTier(tier string) bool {
	switch strings.TrimPrefix(tier, "service_tier_") {
	case "", "unspecified", "auto", "default", "standard", "standard_only", "on_demand", "priority":
		return false
	}
	return true
}

// UsesStoredObjects reports whether the inference call q creates or refers to objects that exist in
// only one provider account, such as stored responses, files and containers. It does not need
// Options.Strict. For requests that manage such objects, see PurposeOf.
func (q *Request) UsesStoredObjects() bool { return q.usesObjects }

// usesOnlyResponses returns Conversation.IsStored for a parsed call to path p.
func (r *requestParser) usesOnlyResponses(p string) bool {
	return r.endpoint.kind == Responses && !r.prompt.usesObjects &&
		(r.prompt.usesItems || r.call.Background || !r.noStore && hasSuffixFold(path.Clean(p), "/responses"))
}

// usesObjects returns Request.UsesStoredObjects for a parsed call to path p.
func (r *requestParser) usesObjects(p string) bool {
	switch e := r.endpoint; {
	case r.prompt.usesObjects, r.prompt.usesItems, r.call.Background && !e.makesImages:
		return true
	case e.cost < unknown:
		return r.usesOnlyResponses(p)
	}
	// The input of other APIs is not parsed.
	return !r.declinesStore && hasSuffixFold(path.Clean(p), "/interactions") ||
		bytes.Contains(r.text, []byte(`file_id"`)) || bytes.Contains(r.text, []byte(geminiFileHost))
}

// noteObjects records whether a request or tool setting involves a stored object or a cache. name is normalized,
// and value is a copy of the parser's cursor.
func (r *requestParser) noteObjects(name string, value cursor) {
	uses := false
	switch name {
	case "store", "background":
		uses = r.endpoint.kind != Responses && (&requestParser{cursor: value}).readBoolean(false)
		if name == "store" && r.endpoint.cost >= unknown {
			r.declinesStore = !uses && value.peekByte() != 'n'
		}
	case "previousresponseid":
		if value.peekByte() == '"' {
			r.prompt.addItemReference(value.readString())
		}
	case "previousinteractionid", "conversation", "conversationid", "thread", "cachedcontent",
		"container", "containerid", "fileid", "fileids", "vectorstoreids", "filesearchstorenames", "ragcorpus":
		raw := value.readRaw()
		uses = len(raw) > len(`""`) && string(raw) != "null"
	case "promptcachekey":
		if value.peekByte() == '"' {
			if key := value.readString(); len(key) > 0 {
				r.prompt.conversation.CacheKey = xxhash.Sum64(key)
			}
		}
	case "type": // tools that create a container, which later calls can reuse
		if value.peekByte() == '"' {
			kind := value.readString()
			uses = bytes.HasPrefix(kind, []byte("code_execution_")) || bytes.HasPrefix(kind, []byte("container_"))
		}
	}
	r.prompt.usesObjects = r.prompt.usesObjects || uses
}

// addItemReference records the ID of a stored response or item, unless it is empty.
func (p *prompt) addItemReference(id []byte) {
	p.usesItems = p.usesItems || len(id) > 0
	p.conversation.addState(id)
}

// isAccountFile reports whether a message's file reference is private to an account.
func isAccountFile(key string, raw []byte) bool {
	if key == "file_id" {
		return len(raw) > 0
	}
	start := raw[:min(len(raw), 64)]
	return bytes.HasPrefix(start, []byte("files")) || bytes.Contains(start, []byte(geminiFileHost))
}

// isItemReference reports whether an input item that has an ID, but no content, stands for a stored one.
func isItemReference(kind []byte) bool {
	return len(kind) == 0 || string(kind) == "item_reference" || string(kind) == "reasoning"
}
