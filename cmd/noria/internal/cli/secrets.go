package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/pflag"
)

// ErrMisplaced is returned if a value that should be the path of a file may be a secret.
var ErrMisplaced = errors.New("names no file, and is not shown, because it may be the secret itself: expected the path of a file")

// MisplacedFlags returns an error for each flag that should name the file of a secret and may have the secret itself. dir is the
// folder of the configuration file. Call it before the files are opened, because the errors from opening them show the paths.
func MisplacedFlags(flags *pflag.FlagSet, dir string) error {
	var wrong []error
	flags.VisitAll(func(f *pflag.Flag) {
		// TestSecretSlips finds flags that this misses.
		secret := Annotation(f, IsPath) != "" && (strings.Contains(f.Name, "key") || strings.Contains(f.Name, "token") || strings.Contains(f.Name, "secret"))
		if secret && MayBeSecret(f.Value.String(), dir) {
			names := "--" + f.Name + ", or " + Annotation(f, InEnv)
			if field := Annotation(f, InFile); field != "" {
				names += ", or " + field + " in the configuration file"
			}
			wrong = append(wrong, Usagef("%s, %w", names, ErrMisplaced))
		}
	})
	return errors.Join(wrong...)
}

// MayBeSecret reports whether the argument path may be a secret that a user gave in place of its file's path. That is the case for
// a long text that does not look like a path. It must also not lead through an existing folder, other than dir or the working
// folder.
func MayBeSecret(path, dir string) bool {
	const shortest = 16 // bytes of a token; keys have more
	here, err := os.Getwd()
	if err != nil || path == "" {
		return false
	}
	full := From(here, path)
	dir = From(here, dir)
	at := full
	for at != dir && at != here && at != filepath.Dir(at) {
		if _, err := os.Stat(at); err == nil {
			return false
		}
		at = filepath.Dir(at)
	}
	text := strings.TrimPrefix(full[len(at):], string(filepath.Separator))
	return len(text) > shortest && !looksLikePath(text)
}

// looksLikePath reports whether text looks like a path and not like a secret: it has a file extension, or a slash and
// only characters that are common in names. Base64 has slashes too, but no dash, dot or underscore with them.
func looksLikePath(text string) bool {
	switch filepath.Ext(text) {
	case ".crt", ".gossip", ".json", ".jwks", ".key", ".keys", ".pem", ".secret", ".token", ".tokens", ".txt", ".yaml", ".yml":
		return true
	}
	unusual := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-", r)
	}
	text = filepath.ToSlash(text)
	return strings.Contains(text, "/") && strings.ContainsAny(text, "._-") && !strings.ContainsFunc(text, unusual)
}

// From returns path joined to dir, unless path is absolute.
func From(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// ReadRegular returns the contents of the file at path. It returns nil if the file cannot be read, or if it is a
// pipe, which can be read only once.
func ReadRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	return b
}

// ShellWord quotes path for a shell, if it needs quotes.
func ShellWord(path string) string {
	special := func(r rune) bool {
		return r < utf8.RuneSelf && !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-+@:,", r)
	}
	if !strings.ContainsFunc(path, special) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
