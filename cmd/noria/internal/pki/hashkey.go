package pki

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admit/identity"
)

const (
	maxKey   = 512 // bytes
	shortKey = 16  // bytes; shorter keys can be brute-forced
)

type hashKeyOptions struct {
	key, id, tier, org, expires string
	out                         cli.Output
}

// NewConfigHashKey returns the config hash-key command.
func NewConfigHashKey(p *cli.Process) *cobra.Command {
	var h hashKeyOptions
	cmd := &cobra.Command{
		Use:   "hash-key",
		Short: "Hash an API key into a key file entry",
		Long: `Reads an API key from standard input, without terminal echo, and prints its key file entry. Add the entry under "keys:"
in the policy's identities.keys.file, or append it to an empty file. It contains the key's SHA-256 hash, not the key.

Use random keys, such as 32 random bytes. Anyone who can read the file can brute-force a short key.`,
		Example: `  noria config hash-key --id alice --tier pro --expires 90d
  openssl rand -hex 32 | tee alice.key | noria config hash-key --id alice >> keys.yaml`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 { // not echoed, because it may be the key
				return cli.Usagef("pass the API key on standard input: arguments are saved in shell history")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return h.run(cmd.Context(), p) },
	}
	own, shared := cli.Section{Flags: cmd.Flags(), Name: "key"}, cli.Section{Flags: cmd.Flags(), Name: "client"}
	own.Add("id", "id", "`ID` of the key's owner (default: derived from the hash)", cli.Of(&h.id, "id", "", parseName))
	own.Add("tier", "tier", "`TIER` of the key's owner; limits may depend on it", cli.Of(&h.tier, "tier", "", parseName))
	own.Add("org", "org", "`ORG` of the key's owner", cli.Of(&h.org, "org", "", parseName))
	own.Add("expires", "expires", "key `EXPIRY`: a duration such as 90d, a date, or an RFC 3339 time (default: never)",
		cli.Of(&h.expires, "end", "", parseExpiry))
	key := own.Add("key", "secret",
		"plaintext API `KEY`; visible in shell history, and to other local users while the command runs",
		cli.Of(&h.key, "key", "", parseAPIKey))
	key.Annotations[cli.IsSecret] = []string{"true"}
	cli.AddOutput(shared, &h.out)
	return cmd
}

func parseName(s string) (string, error) {
	unseen := func(r rune) bool { return r < ' ' || r == 0x7f }
	if s == "" || len(s) > 256 || strings.ContainsFunc(s, unseen) || strings.ToValidUTF8(s, "") != s {
		return "", errors.New("expected a string of 1 to 256 bytes")
	}
	return s, nil
}

// parseExpiry returns a date, a time, or "" for never.
func parseExpiry(s string) (string, error) {
	if s == "never" {
		return "", nil
	}
	now := time.Now().UTC()
	span, err := time.ParseDuration(s)
	if unit, ok := map[string]time.Duration{"d": 24 * time.Hour, "w": 7 * 24 * time.Hour}[strings.TrimLeft(s, "0123456789")]; ok {
		var n uint64
		n, err = strconv.ParseUint(s[:len(s)-1], 10, 13) // 13 bits of weeks fit into a Duration
		span = time.Duration(n) * unit
	}
	if err == nil {
		s = now.Add(span).Format(time.RFC3339)
	}
	full := s
	if len(s) == len(time.DateOnly) {
		full += "T23:59:59Z"
	}
	if end, err := time.Parse(time.RFC3339, full); err != nil || !end.After(now) {
		return "", errors.New("expected an expiry in the future: a duration such as 90d, a date, an RFC 3339 time, or never")
	}
	return s, nil
}

// parseAPIKey requires a key that is valid in a header without quoting.
func parseAPIKey(s string) (string, error) {
	unseen := func(r rune) bool { return r <= ' ' || r > '~' }
	if s == "" || len(s) > maxKey || strings.ContainsFunc(s, unseen) {
		return "", fmt.Errorf("expected 1 to %d letters, digits or symbols, without spaces", maxKey)
	}
	return s, nil
}

func (h *hashKeyOptions) run(ctx context.Context, p *cli.Process) error {
	if h.key == "" {
		var err error
		if h.key, err = readKey(ctx, p); err != nil {
			return err
		}
	}
	if len(h.key) < shortKey {
		fmt.Fprintf(p.Stderr, "%s anyone who can read the file can brute-force a key of %d bytes; use %d or more\n",
			p.Colorizer(p.Stderr).Yellow("noria:"), len(h.key), shortKey)
	}
	e := KeyEntry{SHA256: identity.HashKey(h.key), ID: h.id, Tier: h.tier, Org: h.org, Expires: h.expires}
	if e.ID == "" {
		e.ID = "key-" + e.SHA256[:8]
	}
	return h.out.Print(p.Stdout, e, e.text)
}

func readKey(ctx context.Context, p *cli.Process) (string, error) {
	text, err := readSecret(ctx, p)
	if err != nil {
		return "", err
	}
	text = strings.TrimSuffix(strings.TrimSuffix(text, "\n"), "\r")
	if text == "" {
		return "", cli.Usagef("no API key on standard input")
	}
	key, err := parseAPIKey(text)
	if err != nil {
		return "", cli.Usagef("API key: %w", err)
	}
	return key, nil
}

// readSecret reads stdin, without echo on a terminal.
func readSecret(ctx context.Context, p *cli.Process) (string, error) {
	f, ok := p.Stdin.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		b, err := io.ReadAll(io.LimitReader(p.Stdin, maxKey+3)) // room for a line ending, and one byte to detect a longer key
		return string(b), err
	}
	fd := int(f.Fd())
	shown, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	fmt.Fprint(p.Stderr, "API key (not shown): ")
	defer fmt.Fprintln(p.Stderr)
	type line struct {
		text []byte
		err  error
	}
	typed := make(chan line, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		typed <- line{text, err}
	}()
	select {
	case l := <-typed:
		return string(l.text), l.err
	case <-ctx.Done(): // restore echo before exiting
		return "", errors.Join(&cli.Exit{Status: cli.StatusFailed, Err: errors.New("stopped")}, term.Restore(fd, shown))
	}
}

// A KeyEntry is an entry of a key file.
type KeyEntry struct {
	SHA256  string `json:"sha256"`
	ID      string `json:"id"`
	Tier    string `json:"tier,omitempty"`
	Org     string `json:"org,omitempty"`
	Expires string `json:"expires,omitempty"`
}

// text writes e in YAML.
func (e KeyEntry) text(w io.Writer) {
	fmt.Fprintf(w, "  - sha256: %s\n    id: %s\n", e.SHA256, yamlString(e.ID))
	if e.Tier != "" {
		fmt.Fprintf(w, "    tier: %s\n", yamlString(e.Tier))
	}
	if e.Org != "" {
		fmt.Fprintf(w, "    org: %s\n", yamlString(e.Org))
	}
	if e.Expires != "" {
		fmt.Fprintf(w, "    expires: %s\n", yamlString(e.Expires))
	}
}

// yamlString quotes s if YAML might read it as another type.
func yamlString(s string) string {
	letter := func(c rune) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
	odd := func(c rune) bool { return !letter(c) && (c < '0' || c > '9') && !strings.ContainsRune("-_.@", c) }
	words := []string{"true", "false", "yes", "no", "on", "off", "y", "n", "null"}
	if strings.ContainsFunc(s, odd) || !letter(rune(s[0])) || slices.Contains(words, strings.ToLower(s)) {
		return strconv.Quote(s)
	}
	return s
}
