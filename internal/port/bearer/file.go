package bearer

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/internal/textfile"
)

// Token file limits.
const (
	MaxFile   = 1 << 20 // bytes
	MaxTokens = 1000
	MaxName   = 64 // bytes of a token's name

	// MinToken is the minimum length of a token in bytes. Shorter ones could be guessed.
	MinToken = 16

	// MaxToken is the maximum length of a token in bytes.
	MaxToken = 512
)

const digestPrefix = "sha256:"

// readOnly marks a read-only token.
const readOnly = "read-only"

// A Token is one line of a token file.
type Token struct {
	// Name names the token's owner, for logs. It is unique in the file.
	Name string

	// Sum is the SHA-256 of the token.
	Sum [sha256.Size]byte

	// Secret is the token itself, or "" if the file has only its SHA-256.
	Secret string

	// ReadOnly tokens are admitted only by a Guard with Readers.
	ReadOnly bool
}

// Parse parses a token file, which must have at least one token. Each line has a name, a token and
// optionally read-only; lines starting with # are comments. To keep secrets out of the file, write
// a token as "sha256:" and its hex digest. Errors give the line number but not its text.
//
//	# service tokens
//	checkout qmJ5oT0tSPq1Ym9Xx3WcXw
//	search   sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
//	support  Zk1v8rQe0uLw3YhT7pAa2g read-only
func Parse(b []byte) ([]Token, error) {
	if len(b) > MaxFile {
		return nil, fmt.Errorf("more than %d bytes", MaxFile)
	}
	b = textfile.UTF8(b)
	var all []Token
	names, sums := map[string]int{}, map[[sha256.Size]byte]int{}
	number := 0
	for line := range bytes.Lines(b) {
		number++
		words := strings.Fields(string(line))
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		t, err := parseLine(words)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if was := names[t.Name]; was != 0 {
			return nil, fmt.Errorf("line %d: line %d has the same name", number, was)
		}
		if was := sums[t.Sum]; was != 0 {
			return nil, fmt.Errorf("line %d: line %d has the same token", number, was)
		}
		names[t.Name], sums[t.Sum] = number, number
		if all = append(all, t); len(all) > MaxTokens {
			return nil, fmt.Errorf("line %d: more than %d tokens", number, MaxTokens)
		}
	}
	if len(all) == 0 {
		return nil, errors.New("no token found: expected a name and a token on each line")
	}
	return all, nil
}

func parseLine(words []string) (Token, error) {
	isReadOnly := len(words) == 3 && words[2] == readOnly
	if len(words) != 2 && !isReadOnly {
		return Token{}, errors.New("expected a name and a token separated by a space, optionally followed by " + readOnly)
	}
	name, secret := words[0], words[1]
	if err := checkName(name); err != nil {
		return Token{}, err
	}
	if text, ok := strings.CutPrefix(secret, digestPrefix); ok {
		sum, err := hex.DecodeString(text)
		if err != nil || len(sum) != sha256.Size {
			return Token{}, fmt.Errorf("expected %d hexadecimal digits after %s", 2*sha256.Size, digestPrefix)
		}
		return Token{Name: name, Sum: [sha256.Size]byte(sum), ReadOnly: isReadOnly}, nil
	}
	if err := checkToken(secret); err != nil {
		return Token{}, err
	}
	return Token{Name: name, Sum: sha256.Sum256([]byte(secret)), Secret: secret, ReadOnly: isReadOnly}, nil
}

func checkName(name string) error {
	if len(name) > MaxName {
		return fmt.Errorf("the name has %d bytes, expected at most %d", len(name), MaxName)
	}
	for _, c := range []byte(name) {
		if !letterOrDigit(c) && !strings.ContainsRune("-._@/:", rune(c)) {
			return errors.New("the name may only contain letters, digits and -._@/: characters")
		}
	}
	return nil
}

// checkToken validates the length and the RFC 6750 character set.
func checkToken(token string) error {
	if len(token) < MinToken || len(token) > MaxToken {
		return fmt.Errorf("the token has %d bytes, expected %d to %d", len(token), MinToken, MaxToken)
	}
	for _, c := range []byte(token) {
		if !letterOrDigit(c) && !strings.ContainsRune("-._~+/=", rune(c)) {
			return errors.New("the token may only contain letters, digits and -._~+/=")
		}
	}
	return nil
}

func letterOrDigit(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
}
