package cli

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/internal/textfile"
)

// ErrSecretAsPath means that a supposed file path may be the secret itself.
var ErrSecretAsPath = errors.New("names no file, and is not shown, because it may be the secret itself: expected the path of a file")

// CheckSecretPaths rejects file flags that seem to hold the secret itself. dir is the configuration
// file's directory. Call it before opening the files, because open errors show the path.
func CheckSecretPaths(flags *pflag.FlagSet, dir string) error {
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		// TestMisplacedSecretsAreRedacted finds flags that this misses.
		secret := Annotation(f, IsPath) != "" &&
			(strings.Contains(f.Name, "key") || strings.Contains(f.Name, "token") || strings.Contains(f.Name, "secret"))
		if secret && MayBeSecret(f.Value.String(), dir) {
			names := "--" + f.Name + ", or " + Annotation(f, InEnv)
			if field := Annotation(f, InFile); field != "" {
				names += ", or " + field + " in the configuration file"
			}
			errs = append(errs, Usagef("%s, %w", names, ErrSecretAsPath))
		}
	})
	return errors.Join(errs...)
}

// MayBeSecret reports whether path may be a secret given in place of its file: it is long, does not
// look like a path, and passes through no existing directory other than dir or the working
// directory.
func MayBeSecret(path, dir string) bool {
	const shortest = 16 // bytes of a token; keys have more
	here, err := os.Getwd()
	if err != nil || path == "" {
		return false
	}
	full := ResolvePath(here, path)
	dir = ResolvePath(here, dir)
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

// looksLikePath requires a known extension, or a slash and only common file name characters. Base64
// never combines slashes with a dash, dot or underscore.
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

// ResolvePath joins a relative path to dir.
func ResolvePath(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// ReadRegular returns a file's text as UTF-8, or nil if it is unreadable or a pipe, which can be read only once.
func ReadRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	return textfile.UTF8(b)
}

// ReadText is os.ReadFile for a text file in any encoding that users save. It returns UTF-8.
func ReadText(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	return textfile.UTF8(b), err
}

// LoadKeyPair is tls.LoadX509KeyPair with ReadText.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadText(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadText(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// ShellQuote quotes path if necessary.
func ShellQuote(path string) string {
	special := func(r rune) bool {
		return r < utf8.RuneSelf && !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-+@:,", r)
	}
	if !strings.ContainsFunc(path, special) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
