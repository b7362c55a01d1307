package llm

import (
	"bytes"
	"crypto/sha256"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

// Hidden describes the part of a prompt whose size the request does not show: content stored at the
// provider, and inline documents.
type Hidden struct {
	// Name identifies the stored parts. It is empty if there are none.
	Name string

	// Grows reports whether the provider appends this call to them, as in a conversation.
	Grows bool

	// Continues reports whether later requests may refer to this call's response ID. See HiddenName.
	Continues bool
}

// HiddenName returns the Hidden.Name of a request that refers only to that response ID.
func HiddenName(id string) string {
	var h Hidden
	h.add([]byte(id))
	return h.Name
}

// add adds a stored part's ID or URL.
func (h *Hidden) add(id []byte) {
	if len(id) > 0 {
		sum := sha256.Sum256(append([]byte(h.Name), id...))
		h.Name = string(sum[:])
	}
}

// readHidden reads a top-level reference to stored content.
func (r *requestParser) readHidden(name string) {
	raw := r.readRaw()
	if !r.options.Strict || bytes.Equal(raw, []byte("null")) {
		return
	}
	h := &r.prompt.hidden
	h.add(bytes.Trim(raw, `"`))
	h.Grows = h.Grows || strings.HasPrefix(name, "conversation")
}

// addStored records a file ID or URL, except inline data URLs.
func (p *prompt) addStored(raw []byte) {
	if p.options.Strict && !bytes.HasPrefix(raw, []byte("data:")) {
		p.hidden.add(raw)
	}
}

// addDocument records base64 or a data URL if it is a document. Its length does not bound its
// tokens: documents are compressed, and providers render their pages.
func (p *prompt) addDocument(raw []byte) {
	if !p.options.Strict {
		return
	}
	for _, prefix := range [...]string{"JVBER", "UEsDB", "data:application", "data:text"} { // PDF and ZIP (Office files) in base64
		if bytes.HasPrefix(raw, []byte(prefix)) {
			sum := sha256.Sum256(raw)
			p.hidden.add(sum[:])
		}
	}
}

// Dearest raises w's input and output weights to the most expensive kinds that may apply. Cache
// writes and reasoning always may; the others need Options.Strict.
func (q *Request) Dearest(w money.Weights) money.Weights {
	raise := func(k, to money.Kind, may bool) {
		if may {
			w[k] = max(w[k], w[to])
		}
	}
	raise(money.Input, money.CacheWrite, true)
	raise(money.Input, money.CacheWriteLong, q.wantsLongCache)
	raise(money.Input, money.InputAudio, q.hasAudio)
	raise(money.Output, money.Reasoning, true)
	raise(money.Output, money.OutputAudio, q.wantsAudio)
	return w
}
