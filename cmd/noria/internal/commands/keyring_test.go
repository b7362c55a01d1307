package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/peerpb"
)

// keyringFlags enables gossip encryption with a fixed key and no peer TLS.
func keyringFlags(t *testing.T, args ...string) (flags []string, keyring string) {
	t.Helper()
	dir := t.TempDir()
	keyring, tokens := filepath.Join(dir, "keyring"), filepath.Join(dir, "tokens")
	for path, text := range map[string]string{keyring: "MDEyMzQ1Njc4OWFiY2RlZg==\n", tokens: "ops 0123456789abcdef\n"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return append([]string{"--gossip-keyring", keyring, "--admin-token-file", tokens}, args...), keyring
}

// tryInstallKey attempts an unauthenticated key install on the peer port.
func tryInstallKey(t *testing.T, peer string) codes.Code {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+peer, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, r := range []*peerpb.KeysRequest{
		{Run: "r", Action: peerpb.KeysAction_KEYS_ACTION_BEGIN},
		{Run: "r", Action: peerpb.KeysAction_KEYS_ACTION_INSTALL, Key: []byte("kkkkkkkkkkkkkkkk")},
		{Run: "r", Action: peerpb.KeysAction_KEYS_ACTION_END},
	} {
		if _, err := peerpb.NewPeerClient(conn).Keys(t.Context(), r); err != nil {
			return status.Code(err)
		}
	}
	return codes.OK
}

// Without peer TLS, only noria keys can change gossip keys.
func TestKeysWithoutTLS(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	flags, keyring := keyringFlags(t, "--name", "a")
	_, a := serveNode(t, flags...)
	if got := tryInstallKey(t, a.Peer); got != codes.PermissionDenied {
		t.Errorf("a non-member that installs a key gets %v, want %v", got, codes.PermissionDenied)
	}
	flags, _ = keyringFlags(t, "--name", "b", "--join", a.Gossip)
	_, b := serveNode(t, flags...)
	code, out, errs := runCLI(t, nil, "keys", "rotate", "--admin", b.Admin, "--token-file", flags[3])
	if code != cli.StatusOK || strings.Count(out, "at 2 of 2 members: done") != 3 {
		t.Errorf("keys rotate exits with %d: %s%s", code, out, errs)
	}
	if text, err := os.ReadFile(keyring); err != nil || strings.Count(string(text), "\n") != 1 || strings.HasPrefix(string(text), "MDEy") {
		t.Errorf("after keys rotate the file of a has %q, %v, want one new key", text, err)
	}
}
