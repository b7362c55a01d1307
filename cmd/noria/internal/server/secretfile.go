package server

import (
	"log/slog"

	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/secret"
)

// maxSecretFile is the maximum size of --secret-file, in bytes.
const maxSecretFile = 64 << 10

// readSecretFile derives keys from the file at path. The file is not reloaded, so that a mistake in
// it stops a rollout at the first node instead of splitting a running cluster.
func readSecretFile(path, mode string) (keys *secret.Keys, err error) {
	err = watch.New(maxSecretFile, func(contents [][]byte) (err error) {
		keys, err = secret.Derive(string(contents[0]), mode)
		return err
	}, path).Read()
	return keys, err
}

// warnIfOpen warns if an unauthenticated process can act as a node, despite a secret or admin tokens.
func warnIfOpen(s *settings.Settings, log *slog.Logger) {
	const fix = "set --secret-file, or both --peer-ca and --gossip-keyring"
	switch g := &s.Guards; {
	case g.RollsOutSecret():
		log.Warn("processes without the secret of --secret-file can still join this cluster: continue the rollout until --secret-mode is require",
			"mode", g.SecretMode)
	case g.SecretFile != "":
	case (g.Keyring == "" || g.Peer.CA == "") && (g.Admin.Tokens != "" || g.NeedsAdmin):
		log.Warn("any local process can act as a node of this cluster, which needs no admin token: " + fix)
	}
}
