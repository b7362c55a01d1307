//go:build !purego

package stream

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// writeHeaders writes fields, which are names and values in turn, as one frame. last marks the end of the stream.
func writeHeaders(w *http2.Framer, last bool, fields ...string) error {
	var block bytes.Buffer
	e := hpack.NewEncoder(&block)
	e.SetMaxDynamicTableSize(0) // later blocks must not depend on this one
	for i := 0; i < len(fields); i += 2 {
		_ = e.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}) // a bytes.Buffer returns no error
	}
	return w.WriteHeaders(http2.HeadersFrameParam{StreamID: streamID, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: last})
}

// onCall handles the headers with which a client calls a method, and queues the response headers.
func (c *Conn) onCall(f *http2.MetaHeadersFrame) error {
	path := f.PseudoValue("path")
	if c.method != "" || f.PseudoValue("method") != "POST" || !strings.HasPrefix(path, "/") {
		return errors.New("the headers specify no method")
	}
	c.method = path
	if f.StreamEnded() {
		c.over = io.EOF
	}
	c.pending.add(func(w *http2.Framer) error {
		return writeHeaders(w, false, ":status", "200", "content-type", "application/grpc")
	})
	return nil
}

// statusOf returns the error for the headers with which a server ended the stream, or io.EOF if the status is OK.
func statusOf(f *http2.MetaHeadersFrame) error {
	var code, message string
	for _, field := range f.RegularFields() {
		switch field.Name {
		case "grpc-status":
			code = field.Value
		case "grpc-message":
			message = field.Value
		}
	}
	if text, err := url.PathUnescape(message); err == nil {
		message = text
	}
	n, err := strconv.ParseUint(code, 10, 32)
	switch {
	case err != nil:
		return status.Errorf(codes.Unknown, "the peer ended the stream with status %q", code)
	case n == uint64(codes.OK):
		return io.EOF
	}
	return status.Error(codes.Code(n), message)
}

// escape encodes s as the message of a gRPC status: percent signs, and bytes that are not printable ASCII, become
// hexadecimal.
func escape(s string) string {
	var b strings.Builder
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
