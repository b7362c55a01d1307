package llm

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// AcceptEncoding is a header value listing the encodings that NewDecoder supports.
const AcceptEncoding = "gzip, deflate, br, zstd"

const maxEncodings = 3

// Encodings returns h's content encodings in decoding order, without identity. Errors are *RequestError.
func Encodings(h http.Header) (names []string, err error) {
	all := strings.Split(strings.Join(h.Values("Content-Encoding"), ","), ",")
	if len(all) > maxEncodings {
		return nil, &RequestError{
			Reason: fmt.Sprintf("the body has more than %d encodings", maxEncodings), Status: http.StatusUnsupportedMediaType,
		}
	}
	for _, name := range slices.Backward(all) {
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

// Approximate decoder memory limits, in bytes.
const (
	SmallDecoder = 4 << 20  // enough for gzip, deflate and typical zstd
	LargeDecoder = 17 << 20 // enough for all encodings
)

// smallWindow is zstd's default window, the largest that fits SmallDecoder.
const smallWindow = 2 << 20

// ErrDecoderMemory is returned by NewDecoder and its readers if a body needs a LargeDecoder.
var ErrDecoderMemory = errors.New("the body needs more memory to be decompressed")

// NewDecoder decompresses body. encoding comes from Encodings, and memory is SmallDecoder or
// LargeDecoder. Errors, including the reader's, are ErrDecoderMemory or a *RequestError.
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

// A bodyDecoder translates decoder errors.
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

func (d *bodyDecoder) convertError(err error) error {
	if d.small && (errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded)) {
		return ErrDecoderMemory
	}
	return &RequestError{Reason: fmt.Sprintf("the body is not valid %s: %v", d.encoding, err)}
}

// TooLarge returns the error for a decompressed body over limit bytes.
func TooLarge(limit int64) *RequestError {
	return &RequestError{Reason: fmt.Sprintf("the decompressed body exceeds %d bytes", limit), Status: http.StatusRequestEntityTooLarge}
}
