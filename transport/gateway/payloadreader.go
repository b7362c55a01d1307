package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// errReleased is returned when a body is opened after the gateway has released it.
var errReleased = errors.New("the body was released")

// openReader returns a reader of the body as edited for upstreams. If asCame is set, it reads the client's original body
// instead. The caller must close the reader.
func (p *payload) openReader(asCame bool) (io.ReadCloser, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errReleased
	}
	p.readers++
	var all io.ReaderAt = p.file
	if p.file == nil {
		all = bytes.NewReader(p.text)
	}
	if asCame || p.edit == (llm.Edit{}) && p.maximum == (llm.Edit{}) {
		return &payloadReader{from: io.NewSectionReader(all, 0, p.size), payload: p}, nil
	}
	edits := [...]llm.Edit{p.maximum, p.edit}
	if p.edit.At < p.maximum.At {
		slices.Reverse(edits[:])
	}
	parts, at := make([]io.Reader, 0, 5), int64(p.edit.Skip)
	for _, e := range edits {
		if begin := int64(p.edit.Skip + e.At); e.Text != "" {
			parts, at = append(parts, io.NewSectionReader(all, at, begin-at), strings.NewReader(e.Text)), begin+int64(e.Over)
		}
	}
	return &payloadReader{from: io.MultiReader(append(parts, io.NewSectionReader(all, at, p.size-at))...), payload: p}, nil
}

// setBody makes p the body of r: with the changes for upstreams, or, if asCame is set, as the client sent it.
func (p *payload) setBody(r *http.Request, asCame bool) {
	size := p.size
	if !asCame {
		size += int64(len(p.edit.Text) - p.edit.Skip - p.edit.Over + len(p.maximum.Text) - p.maximum.Over)
	}
	r.GetBody = func() (io.ReadCloser, error) { return p.openReader(asCame) }
	r.Body = &lazyBody{open: r.GetBody}
	r.ContentLength = size
	r.TransferEncoding = nil
	r.Header.Set("Content-Length", strconv.FormatInt(size, 10))
}

// A payloadReader reads a payload.
type payloadReader struct {
	payload *payload

	mu   sync.Mutex // transports may close a body while they read it
	from io.Reader  // guarded by mu; nil once r is closed, because transports keep r until the answer has ended
}

// Read implements io.Reader. It fills b, so that a body of several parts does not need several packets.
func (r *payloadReader) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.from == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := io.ReadFull(r.from, b)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF
	}
	return n, err
}

// Close implements io.Closer.
func (r *payloadReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.from == nil {
		return nil
	}
	r.from = nil
	p := r.payload
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readers--
	p.freeUnread()
	return nil
}

// A lazyBody is opened by the first Read. Usually that never happens, because the gateway sends the result of Request.GetBody
// and does not read Request.Body.
type lazyBody struct {
	open func() (io.ReadCloser, error)
	body io.ReadCloser // nil before the first Read
}

// Read implements io.Reader.
func (l *lazyBody) Read(b []byte) (n int, err error) {
	if l.body == nil {
		if l.body, err = l.open(); err != nil {
			return 0, err
		}
	}
	return l.body.Read(b)
}

// Close implements io.Closer.
func (l *lazyBody) Close() error {
	if l.body == nil {
		return nil
	}
	return l.body.Close()
}

// decompressPayload replaces x.payload by the decompressed body, and removes the encodings from r's header.
//
// The decompressed body takes room as it grows, like a body that arrives. decompressPayload waits only for the memory of the
// decoder. Errors wrap a *llm.RequestError or errNoRoom, or are those of r's context.
func (x *exchange) decompressPayload(r *http.Request) error {
	encodings, err := llm.Encodings(r.Header)
	if err != nil {
		return err
	}
	for _, encoding := range encodings {
		text, err := x.decodePayload(r.Context(), encoding, llm.SmallDecoder)
		if errors.Is(err, llm.ErrDecoderMemory) {
			text, err = x.decodePayload(r.Context(), encoding, llm.LargeDecoder)
		}
		if err != nil {
			return err
		}
		x.payload.free()
		x.payload = text
	}
	r.Header.Del("Content-Encoding")
	return nil
}

// decodePayload returns x.payload with the given encoding undone. The argument memory limits the decoder's memory, in bytes.
func (x *exchange) decodePayload(ctx context.Context, encoding string, memory int64) (*payload, error) {
	done, err := x.gateway.bodies.startWork(ctx, memory)
	if err != nil {
		return nil, err
	}
	defer done()
	packed, err := x.payload.openReader(true)
	if err != nil {
		return nil, err
	}
	defer packed.Close()
	decoder, err := llm.NewDecoder(encoding, packed, memory)
	if err != nil {
		return nil, err
	}
	text, most := x.newPayload(), x.site.route.MaxBody
	ended, err := text.fill(decoder, -1, most+1)
	if err == nil && !ended {
		err = llm.TooLarge(most)
	}
	if err != nil {
		text.free()
		return nil, err
	}
	return text, nil
}
