package body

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

	"github.com/noriahq/noria/internal/gateway/llm"
)

var errReleased = errors.New("the body was released")

// Open returns a reader of the edited or original body. The caller must close it. more has further
// edits like SecondEdit.
func (p *Buffer) Open(unedited bool, more ...llm.Edit) (io.ReadCloser, error) {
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
	if unedited || p.Edit == (llm.Edit{}) && p.SecondEdit == (llm.Edit{}) && len(more) == 0 {
		return &bufferReader{from: io.NewSectionReader(all, 0, p.size), buffer: p}, nil
	}
	edits := append([]llm.Edit{p.SecondEdit, p.Edit}, more...)
	slices.SortStableFunc(edits, func(a, b llm.Edit) int { return a.At - b.At })
	parts, at := make([]io.Reader, 0, 5), int64(p.Edit.Skip)
	for _, e := range edits {
		begin := int64(p.Edit.Skip + e.At)
		if e.Text != "" {
			parts, at = append(parts, io.NewSectionReader(all, at, begin-at), strings.NewReader(e.Text)), begin+int64(e.Over)
		}
	}
	return &bufferReader{from: io.MultiReader(append(parts, io.NewSectionReader(all, at, p.size-at))...), buffer: p}, nil
}

// UndoEdits clears Edit and SecondEdit.
func (p *Buffer) UndoEdits() { p.Edit, p.SecondEdit = llm.Edit{}, llm.Edit{} }

// SetBody makes the edited or original p the body of r. more is as for Open.
func (p *Buffer) SetBody(r *http.Request, unedited bool, more ...llm.Edit) {
	size := p.size
	if !unedited {
		size += int64(len(p.Edit.Text) - p.Edit.Skip - p.Edit.Over + len(p.SecondEdit.Text) - p.SecondEdit.Over)
		for _, e := range more {
			size += int64(len(e.Text) - e.Over)
		}
	}
	r.GetBody = func() (io.ReadCloser, error) { return p.Open(unedited, more...) }
	r.Body = &lazyBody{open: r.GetBody}
	r.ContentLength = size
	r.TransferEncoding = nil
	r.Header.Set("Content-Length", strconv.FormatInt(size, 10))
}

type bufferReader struct {
	buffer *Buffer

	mu   sync.Mutex // transports may call Close during Read
	from io.Reader  // guarded by mu; cleared on Close, because transports retain r until the response ends
}

// Read fills b, to avoid a packet per part.
func (r *bufferReader) Read(b []byte) (int, error) {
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
func (r *bufferReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.from == nil {
		return nil
	}
	r.from = nil
	p := r.buffer
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readers--
	p.freeIfUnused()
	return nil
}

// A lazyBody opens on first Read, which is rare because the gateway uses Request.GetBody.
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

// Decompress decodes up to limit bytes and removes r's Content-Encoding. The result replaces p,
// even on error, and uses quota as it grows. Decompress waits only for decoder memory. Errors wrap
// a *llm.RequestError or ErrNoRoom, or come from r's context.
func (p *Buffer) Decompress(r *http.Request, limit int64) (*Buffer, error) {
	encodings, err := llm.Encodings(r.Header)
	if err != nil {
		return p, err
	}
	for _, encoding := range encodings {
		text, err := p.decode(r.Context(), encoding, llm.SmallDecoder, limit)
		if errors.Is(err, llm.ErrDecoderMemory) {
			text, err = p.decode(r.Context(), encoding, llm.LargeDecoder, limit)
		}
		if err != nil {
			return p, err
		}
		p.Free()
		p = text
	}
	r.Header.Del("Content-Encoding")
	return p, nil
}

// decode undoes one encoding with at most memory bytes for the decoder.
func (p *Buffer) decode(ctx context.Context, encoding string, memory, limit int64) (*Buffer, error) {
	done, err := p.store.startWork(ctx, memory)
	if err != nil {
		return nil, err
	}
	defer done()
	compressed, err := p.Open(true)
	if err != nil {
		return nil, err
	}
	defer compressed.Close()
	decoder, err := llm.NewDecoder(encoding, compressed, memory)
	if err != nil {
		return nil, err
	}
	text := &Buffer{store: p.store, owner: p.owner}
	ended, err := text.Fill(decoder, -1, limit+1)
	if err == nil && !ended {
		err = llm.TooLarge(limit)
	}
	if err != nil {
		text.Free()
		return nil, err
	}
	return text, nil
}
