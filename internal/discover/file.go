package discover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxFileSize fits 1,000 maximum-length names.
const maxFileSize = 300 << 10

// readAddrs resolves a file's entries. One invalid line rejects the whole file as suspect.
func (f *Finder) readAddrs(ctx context.Context, path string) ([]string, error) {
	sources, err := parseFile(path)
	if err != nil {
		return nil, err
	}
	var (
		addrs []string
		errs  sourceErrors
	)
	for _, s := range sources {
		found, err := f.readSource(ctx, s)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
		}
		addrs = appendNew(addrs, found)
	}
	return addrs, errs.asError()
}

// parseFile returns the sources in a file. They cannot be files themselves.
func parseFile(path string) ([]Source, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err != nil {
		return nil, withoutPath(err)
	}
	if len(b) > maxFileSize {
		return nil, fmt.Errorf("more than %d bytes", maxFileSize)
	}
	if b, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), b); err != nil {
		return nil, err
	}
	var sources []Source
	number := 0
	for line := range strings.Lines(string(b)) {
		number++
		line = withoutComment(line)
		if line == "" {
			continue
		}
		s, err := Parse(line)
		if err == nil && s.kind == kindFile {
			err = fmt.Errorf("%w: %q, expected an address or a name: a file cannot include another file", ErrSource, line)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if len(sources) == MaxAddrs {
			return nil, fmt.Errorf("line %d: more than %d addresses", number, MaxAddrs)
		}
		sources = append(sources, s)
	}
	return sources, nil
}

// withoutComment also trims line. No address or name contains a #.
func withoutComment(line string) string {
	line, _, _ = strings.Cut(line, "#")
	return strings.TrimSpace(line)
}

// withoutPath returns err without the path, which the caller adds.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*os.PathError](err); ok {
		return e.Err
	}
	return err
}
