package api

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strconv"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
)

// A scanner reads one JSON text of a known shape. Guessing could limit the wrong key, so invalid
// UTF-8, unpaired surrogates, null and trailing data are errors. The caller rejects duplicate names.
type scanner struct {
	data   []byte
	source bytes.Buffer // of data; json reads a bytes.Buffer without copying it
	json   jsontext.Decoder
	in     checkIndex // the check that is being read, for errors
}

const exampleCheck = `an object such as {"key":"user:42","limit":"100/s"}`

func (s *scanner) reset(data []byte) {
	s.data, s.source, s.in = data, *bytes.NewBuffer(data), single
	s.json.Reset(&s.source, jsontext.AllowDuplicateNames(true))
}

func (s *scanner) fail(format string, args ...any) error {
	return fmt.Errorf("%w: %s", failure.ErrRequest, fmt.Sprintf(format, args...))
}

// syntaxError explains err, which occurred in the value named what.
func (s *scanner) syntaxError(what string, err error) error {
	name := s.in.fieldName(what)
	syntax, ok := errors.AsType[*jsontext.SyntacticError](err)
	if !ok {
		return s.fail("%s is empty; expected %s", name, exampleCheck)
	}
	at := min(int(syntax.ByteOffset), len(s.data))
	switch r, size := utf8.DecodeRune(s.data[at:]); {
	case r == utf8.RuneError && size == 1:
		return s.fail("%s is not valid UTF-8 at byte %d; encode binary data, for example as base64", name, at)
	case r == '\uFEFF':
		return s.fail("%s has a byte order mark at byte %d; remove it", name, at)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return s.fail("%s is incomplete: the JSON ends at byte %d; close every string, array and object", name, len(s.data))
	}
	return s.fail("%s is not valid JSON at byte %d: %v; use a JSON encoder", name, at, syntax.Err)
}

// wrongKind returns the error for a next value that is not of the expected kind.
func (s *scanner) wrongKind(what, expected string) error {
	token, err := s.json.ReadToken()
	if err != nil {
		return s.syntaxError(what, err)
	}
	found := map[jsontext.Kind]string{
		'"': "a string", '0': "a number", '{': "an object", '[': "an array", 't': "a boolean", 'f': "a boolean", 'n': "null",
	}[token.Kind()]
	return s.fail("%s is %s; expected %s", s.in.fieldName(what), found, expected)
}

// readBracket reads a bracket that PeekKind has reported.
func (s *scanner) readBracket(what string) error {
	if _, err := s.json.ReadToken(); err != nil {
		return s.syntaxError(what, err)
	}
	return nil
}

// readObject calls field for each member. field must read the value and not retain name.
func (s *scanner) readObject(what string, field func(name []byte) error) error {
	if s.json.PeekKind() != '{' {
		return s.wrongKind(what, exampleCheck)
	}
	err := s.readBracket(what)
	for err == nil && s.json.PeekKind() == '"' {
		var name []byte
		if name, err = s.readString(what); err == nil {
			err = field(name)
		}
	}
	if err != nil {
		return err
	}
	return s.readBracket(what) // fails on anything but }
}

// readArray calls item for each element. item must read the value.
func (s *scanner) readArray(what string, item func(i int) error) error {
	if s.json.PeekKind() != '[' {
		return s.wrongKind(what, "an array")
	}
	err := s.readBracket(what)
	for i := 0; err == nil && s.json.PeekKind() != ']'; i++ {
		err = item(i)
	}
	if err != nil {
		return err
	}
	return s.readBracket(what)
}

// checkEnd returns an error if anything but white space follows.
func (s *scanner) checkEnd() error {
	if rest := bytes.TrimLeft(s.data[s.json.InputOffset():], " \t\r\n"); len(rest) > 0 {
		return s.fail("the body continues after the request, at byte %d; send one object", len(s.data)-len(rest))
	}
	return nil
}

func (s *scanner) readInteger(what string) (int64, error) {
	if s.json.PeekKind() != '0' {
		return 0, s.wrongKind(what, "an integer")
	}
	token, err := s.json.ReadToken()
	if err != nil {
		return 0, s.syntaxError(what, err)
	}
	n, err := token.Int()
	switch {
	case err == nil:
		return n, nil
	case errors.Is(err, strconv.ErrRange):
		return 0, s.fail("%s overflows 64 bits; expected an integer of at most %d", s.in.fieldName(what), int64(bucket.MaxQuota))
	}
	return 0, s.fail("%s has a fraction or an exponent; expected a plain integer", s.in.fieldName(what))
}

// readString returns a slice of s.data if the string has no escapes. what names the value in errors.
func (s *scanner) readString(what string) ([]byte, error) {
	if s.json.PeekKind() != '"' {
		return nil, s.wrongKind(what, "a string")
	}
	quoted, err := s.json.ReadValue()
	if err != nil {
		return nil, s.syntaxError(what, err)
	}
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1], nil
	}
	return jsontext.AppendUnquote(nil, quoted)
}
