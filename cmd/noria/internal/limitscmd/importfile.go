package limitscmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
)

const maxImportBytes = 256 << 20

// readChanges reads the file at path, or stdin for "-".
func readChanges(stdin io.Reader, path string) ([]callers.Change, error) {
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, errors.Unwrap(err) // the caller names the path
		}
		defer f.Close()
		stdin = f
	}
	text, err := io.ReadAll(io.LimitReader(stdin, maxImportBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxImportBytes {
		return nil, fmt.Errorf("larger than %d bytes: export each limit separately", maxImportBytes)
	}
	if text = textfile.UTF8(text); !utf8.Valid(text) {
		return nil, errors.New("invalid text encoding: save the file as UTF-8")
	}
	changes, err := decodeChanges(text)
	if err != nil {
		return nil, fmt.Errorf(`%w; expected the output of "noria limits export"`, err)
	}
	for i := range changes {
		trimChange(&changes[i])
	}
	return changes, nil
}

func decodeChanges(text []byte) ([]callers.Change, error) {
	var q callers.ChangesRequest
	in := json.NewDecoder(bytes.NewReader(text))
	in.DisallowUnknownFields()
	err := in.Decode(&q)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(text[:max(syntax.Offset-1, 0)], []byte("\n")), err)
	}
	switch _, after := in.Token(); {
	case errors.Is(err, io.EOF), err == nil && q.Changes == nil:
		err = errors.New("no list of changes")
	case err == nil && !errors.Is(after, io.EOF):
		err = errors.New("unexpected data after the JSON object")
	}
	return q.Changes, err
}

// trimChange trims all fields but names, because a trimmed name could belong to another caller or grant.
func trimChange(c *callers.Change) {
	for _, field := range []*string{(*string)(&c.Action), &c.Limit, &c.Amount, &c.Until} {
		*field = strings.TrimFunc(*field, isBlank)
	}
}

// invisibleCharacters warns about names with invisible characters or surrounding spaces.
func invisibleCharacters(changes []callers.Change) (warnings []string) {
	for i := range changes {
		for _, name := range namesIn(&changes[i]) {
			switch {
			case strings.Trim(name, " ") != name:
				warnings = append(warnings,
					fmt.Sprintf("change %d: %q starts or ends with whitespace; check the spelling", i+1, strict.Clip(name)))
			case strings.ContainsFunc(name, isInvisible):
				warnings = append(warnings,
					fmt.Sprintf("change %d: %q contains an invisible character; check the spelling", i+1, strict.Clip(name)))
			}
		}
	}
	return warnings
}

// namesIn returns the texts of c that must match exactly.
func namesIn(c *callers.Change) []string { return append(slices.Sorted(maps.Values(c.For)), c.ID) }

func isInvisible(r rune) bool { return r != ' ' && isBlank(r) }

func isBlank(r rune) bool { return unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf) }
