package llm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// AcceptEncoding lists the encodings that ReadRequest decompresses, as a value for the header of that name.
const AcceptEncoding = "gzip, deflate, br, zstd"

// mostEncodings is the maximum number of encodings that are applied to one body.
const mostEncodings = 3

// Encodings returns the encodings in the Content-Encoding of h, in the order in which NewDecoder has to undo them. It
// leaves out identity. Errors are *RequestError.
func Encodings(h http.Header) (names []string, err error) {
	all := strings.Split(strings.Join(h.Values("Content-Encoding"), ","), ",")
	if len(all) > mostEncodings {
		return nil, &RequestError{Reason: fmt.Sprintf("the body has more than %d encodings", mostEncodings), Status: http.StatusUnsupportedMediaType}
	}
	for _, name := range slices.Backward(all) { // the last one was applied last
		name = strings.ToLower(strings.TrimSpace(name))
		if name == "" || name == "identity" {
			continue
		}
		if decoderOf(name) == nil {
			reason := fmt.Sprintf("unsupported content encoding %q, expected %s or none", name, AcceptEncoding)
			return nil, &RequestError{Reason: reason, Status: http.StatusUnsupportedMediaType}
		}
		names = append(names, name)
	}
	return names, nil
}

// These are the approximate maximum sizes of a decoder in memory, in bytes.
const (
	SmallDecoder = 4 << 20  // enough for gzip and deflate, and for zstd with the settings of most clients
	LargeDecoder = 17 << 20 // enough for all encodings
)

// smallWindow is the largest window of zstd that fits into SmallDecoder. It is the window of zstd's default level.
const smallWindow = 2 << 20

// ErrDecoderMemory is returned by NewDecoder and its readers if a body needs a LargeDecoder.
var ErrDecoderMemory = errors.New("the body needs more memory to be decompressed")

// NewDecoder returns a reader of the decompressed body. encoding is one of the names that Encodings returns. memory is
// the maximum memory of the decoder, SmallDecoder or LargeDecoder. Errors of NewDecoder and of the reader are
// ErrDecoderMemory or a *RequestError.
func NewDecoder(encoding string, body io.Reader, memory int64) (io.Reader, error) {
	open := decoderOf(encoding)
	if memory < LargeDecoder {
		switch encoding {
		case "br":
			return nil, ErrDecoderMemory
		case "zstd":
			open = zstdDecoder(smallWindow)
		}
	}
	d := &bodyDecoder{encoding: encoding, small: memory < LargeDecoder}
	var err error
	if d.from, err = open(body); err != nil {
		return nil, d.convertError(err)
	}
	return d, nil
}

// A bodyDecoder is a decoder that returns the errors of NewDecoder.
type bodyDecoder struct {
	from     io.Reader
	encoding string
	small    bool // memory is limited to SmallDecoder
}

// Read implements io.Reader.
func (d *bodyDecoder) Read(p []byte) (int, error) {
	n, err := d.from.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = d.convertError(err)
	}
	return n, err
}

// convertError converts err, which the decoder returned, to an error for the caller.
func (d *bodyDecoder) convertError(err error) error {
	if d.small && (errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded)) {
		return ErrDecoderMemory
	}
	return &RequestError{Reason: fmt.Sprintf("the body is not valid %s: %v", d.encoding, err)}
}

// TooLarge returns the error for a body that is too large after decompression. The argument is the maximum size in bytes.
func TooLarge(most int64) *RequestError {
	return &RequestError{Reason: fmt.Sprintf("the decompressed body exceeds %d bytes", most), Status: http.StatusRequestEntityTooLarge}
}

// decompress undoes the encodings in the Content-Encoding of h, and deletes that header. The argument most is the maximum
// size in bytes after each step. It returns a body without an encoding as it is. Errors are *RequestError.
func decompress(h http.Header, body []byte, most int64) ([]byte, error) {
	names, err := Encodings(h)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		text, err := NewDecoder(name, bytes.NewReader(body), LargeDecoder)
		if err == nil {
			body, err = ReadBody(text, most)
		}
		if errors.Is(err, ErrTooLarge) {
			return nil, TooLarge(most)
		}
		if err != nil {
			return nil, err
		}
	}
	h.Del("Content-Encoding")
	return body, nil
}
