package server

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

func TestOpenPortWarning(t *testing.T) {
	for _, c := range []struct{ secret, mode, ca, keyring, tokens, expected string }{
		{},
		{tokens: "f", expected: "no admin token: set --secret-file, or both --peer-ca and --gossip-keyring"},
		{tokens: "f", keyring: "f", expected: "no admin token"},
		{tokens: "f", ca: "f", expected: "no admin token"},
		{tokens: "f", ca: "f", keyring: "f"},
		{tokens: "f", secret: "f"},
		{secret: "f", mode: "accept", expected: "until --secret-mode is require"},
		{secret: "f", mode: "use", expected: "until --secret-mode is require"},
	} {
		var s settings.Settings
		g := &s.Guards
		g.SecretFile, g.SecretMode, g.Peer.CA, g.Keyring, g.Admin.Tokens = c.secret, c.mode, c.ca, c.keyring, c.tokens
		var log strings.Builder
		warnIfOpen(&s, slog.New(slog.NewTextHandler(&log, nil)))
		if !strings.Contains(log.String(), c.expected) || (log.Len() == 0) != (c.expected == "") {
			t.Errorf("%+v: logged %q", c, &log)
		}
	}
}
