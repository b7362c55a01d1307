package feedback

import (
	"bytes"
	"io"
	"net/http"
	"sync"
)

// HasOutput reports whether a successful response is known to have more than headers and opening
// events. It does not block.
func HasOutput(res *http.Response) bool {
	held, isHeld := res.Body.(*watchedBody)
	return isHeld && held.beganOutput || res.StatusCode != http.StatusOK || res.Body == http.NoBody
}

// IsOpening reports whether HoldStream has waited in vain for the output of res.
func IsOpening(res *http.Response) bool {
	held, isHeld := res.Body.(*watchedBody)
	return isHeld && !held.beganOutput
}

// WatchOutput replaces res.Body with one that calls done once: when the first output is read, or
// when the body ends or is closed without any. Whitespace and opening events are no output, because
// servers send them while a call is still queued.
func WatchOutput(res *http.Response, done func(hasOutput bool)) {
	b := &outputBody{ReadCloser: res.Body, done: done}
	if isPlainStream(res) {
		b.scanner = &eventScanner{isOpening: true}
	}
	res.Body = b
}

type outputBody struct {
	io.ReadCloser
	scanner *eventScanner // nil unless the body has events
	isDone  bool          // only Read uses it

	once sync.Once
	done func(hasOutput bool)
}

func (b *outputBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.isDone {
		return n, err
	}
	if hasOutput := b.isOutput(p[:n], err != nil); hasOutput || err != nil {
		b.isDone, b.scanner = true, nil
		b.once.Do(func() { b.done(hasOutput) })
	}
	return n, err
}

func (b *outputBody) isOutput(chunk []byte, isLast bool) bool {
	if b.scanner == nil {
		return len(bytes.TrimSpace(chunk)) > 0
	}
	b.scanner.scan(chunk)
	if isLast {
		b.scanner.flush()
	}
	return b.scanner.hasOutput()
}

// Close may be called during a Read.
func (b *outputBody) Close() error {
	b.once.Do(func() { b.done(false) })
	return b.ReadCloser.Close()
}
