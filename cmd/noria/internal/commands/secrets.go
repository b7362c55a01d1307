package commands

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/bearer"
)

// A readership is the set of users that can read a file.
type readership int

const (
	ownRead       readership = iota // only the file's owner and group
	allRead                         // all users of the machine
	allReadAsNode                   // all users of the machine, and the node itself is neither the owner nor in the group
)

// secretFiles returns the paths of the files from which a node with the settings s reads secrets. config is the path
// of its configuration file, or "". Files that have only hashes, such as those of API keys, are left out.
func secretFiles(s *settings, config string) []string {
	g := s.guards
	all := []string{g.peer.key, g.keyring, g.api.key, g.admin.key, s.tls.key}
	for _, path := range []string{g.api.tokens, g.admin.tokens} {
		if hasTokens(path) {
			all = append(all, path)
		}
	}
	if s.policy != nil {
		for _, r := range s.policy.Routes {
			all = append(all, r.UpstreamTLS.Key)
			if r.UpstreamKey != nil {
				all = append(all, r.UpstreamKey.File)
			}
		}
		files, _ := configFiles(config)
		for _, path := range files {
			if hasPasswords(path, s.policy) {
				all = append(all, path)
			}
		}
	}
	slices.Sort(all)
	all = slices.Compact(all)
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}

// hasTokens reports whether the file at path has a token in plain text, and not only hashes.
func hasTokens(path string) bool {
	all, err := bearer.Parse(readRegular(path))
	return err == nil && slices.ContainsFunc(all, func(t bearer.Token) bool { return t.Secret != "" })
}

// hasPasswords reports whether the configuration file at path sets a header for an upstream that looks like a
// password. A header that an environment variable sets is not in the file.
func hasPasswords(path string, p *policy.Policy) bool {
	text := readRegular(path)
	for _, r := range p.Routes {
		for name, value := range r.Headers {
			private := slices.ContainsFunc([]string{"authorization", "key", "token", "secret", "password", "cookie"}, func(part string) bool {
				return strings.Contains(strings.ToLower(name), part)
			})
			if private && value != "" && bytes.Contains(text, []byte(value)) {
				return true
			}
		}
	}
	return false
}

// readRegular returns the contents of the file at path. It returns nil if the file cannot be read, or if it is a
// pipe, which can be read only once.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	return b
}

// closing returns a shell command that stops other users of the machine from reading the given files, or "" if they already cannot
// read them. If isNode is set and this process would lose access to a file, the command also assigns that file to the group of the
// process.
func closing(files []string, isNode bool) string {
	var open, foreign []string
	for _, path := range files {
		if full, err := filepath.Abs(path); err == nil {
			path = full
		}
		switch who := readers(path); {
		case who == allReadAsNode && isNode:
			foreign = append(foreign, shellWord(path))
		case who != ownRead:
			open = append(open, shellWord(path))
		}
	}
	var steps []string
	if len(open) > 0 {
		steps = append(steps, "chmod o= "+strings.Join(open, " "))
	}
	if len(foreign) > 0 {
		names := strings.Join(foreign, " ")
		steps = append(steps, "chgrp "+strconv.Itoa(os.Getegid())+" "+names, "chmod g+r,o= "+names)
	}
	return strings.Join(steps, " && ")
}

// warnOfReaders logs one warning if other users of the machine can read files with secrets.
func (s *server) warnOfReaders() {
	config := ""
	if s.reload != nil {
		config = s.reload.path
	}
	if command := closing(secretFiles(&s.settings, config), true); command != "" {
		s.log.Warn("all users of this machine can read secrets of this node", "node", s.settings.name, "command", command)
	}
}

// shellWord quotes path for a shell, if it needs quotes.
func shellWord(path string) string {
	special := func(r rune) bool {
		return r < utf8.RuneSelf && !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-+@:,", r)
	}
	if !strings.ContainsFunc(path, special) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

// errMisplaced is returned if a value that should be the path of a file may be a secret.
var errMisplaced = errors.New("names no file, and is not shown, because it may be the secret itself: want the path of a file")

// misplacedFlags returns an error for each flag that should name the file of a secret and may have the secret itself. dir is the
// folder of the configuration file. Call it before the files are opened, because the errors from opening them show the paths.
func misplacedFlags(flags *pflag.FlagSet, dir string) error {
	var wrong []error
	flags.VisitAll(func(f *pflag.Flag) {
		// TestSecretSlips finds flags that this misses.
		secret := annotation(f, isPath) != "" && (strings.Contains(f.Name, "key") || strings.Contains(f.Name, "token"))
		if secret && mayBeSecret(f.Value.String(), dir) {
			names := "--" + f.Name + ", or " + annotation(f, inEnv)
			if field := annotation(f, inFile); field != "" {
				names += ", or " + field + " in the configuration file"
			}
			wrong = append(wrong, usagef("%s, %w", names, errMisplaced))
		}
	})
	return errors.Join(wrong...)
}

// misplaced is like misplacedFlags, but also checks the policy in c. The flags must have the values of c. The argument path is the
// path of the configuration file.
func (c contents) misplaced(flags *pflag.FlagSet, path string) error {
	dir := configDir(path)
	wrong := []error{misplacedFlags(flags, dir)}
	if c.policy != nil {
		wrong = append(wrong, misplacedKeys(c.policy.Identities, path))
		for _, r := range c.policy.Routes {
			if mayBeSecret(r.UpstreamTLS.Key, dir) {
				wrong = append(wrong, usagef("%s: routes.%s.upstream_tls.key %w", path, r.Name, errMisplaced))
			}
		}
	}
	return errors.Join(wrong...)
}

// misplacedKeys does the check of misplacedFlags for the files that i names. i was read from the file at path.
func misplacedKeys(i policy.Identities, path string) error {
	var wrong []error
	try := func(field, dir, file string) {
		if mayBeSecret(file, "") && mayBeSecret(from(dir, file), configDir(path)) { // the file may be relative to either folder
			wrong = append(wrong, usagef("%s: identities.%s %w", path, field, errMisplaced))
		}
	}
	if i.Keys != nil {
		try("keys.file", i.Keys.Dir, i.Keys.File)
	}
	if i.JWT != nil {
		try("jwt.jwks_file", i.JWT.Dir, i.JWT.JWKSFile)
	}
	return errors.Join(wrong...)
}

// mayBeSecret reports whether the argument path may be a secret that a user gave in place of its file's path. That is the case for
// a long text that does not look like a path. It must also not lead through an existing folder, other than dir or the working
// folder.
func mayBeSecret(path, dir string) bool {
	const shortest = 16 // bytes of a token; keys have more
	here, err := os.Getwd()
	if err != nil || path == "" {
		return false
	}
	full := from(here, path)
	dir = from(here, dir)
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
	case ".crt", ".gossip", ".json", ".jwks", ".key", ".keys", ".pem", ".token", ".tokens", ".txt", ".yaml", ".yml":
		return true
	}
	unusual := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-", r)
	}
	text = filepath.ToSlash(text)
	return strings.Contains(text, "/") && strings.ContainsAny(text, "._-") && !strings.ContainsFunc(text, unusual)
}
