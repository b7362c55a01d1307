package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// ratelimit returns a command that starts a stand-in with the most detailed log. It ends at a port that is taken, before it
// connects to anything.
func (w *secretWorld) ratelimit(env ...string) []secretRun {
	return []secretRun{{args: []string{ratelimit}, env: slices.Concat(standInPorts(), []string{
		"LOG_LEVEL=debug", "NORIA_LISTEN_GOSSIP=" + w.taken, "CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + w.admin,
		"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=" + w.lock("a.crt"), "GRPC_SERVER_TLS_KEY=" + w.lock("a.key"),
		"CONFIG_GRPC_XDS_SERVER_USE_TLS=true", "CONFIG_GRPC_XDS_CLIENT_TLS_CERT=" + w.lock("a.crt"), "CONFIG_GRPC_XDS_CLIENT_TLS_KEY=" + w.lock("a.key"),
	}, env)}}
}

// envoySecrets returns the secrets among the variables of Envoy's ratelimit service that a node reads.
func (w *secretWorld) envoySecrets() []secret {
	key := func(name string) secret {
		return w.privateKey(name, func(text string) []secretRun { return w.ratelimit(name + "=" + w.secretFile(text)) })
	}
	inline := func(name, good string, refused bool) secret {
		return secret{name: name, good: good, mark: marked, refused: refused, runs: func(text string) []secretRun { return w.ratelimit(name + "=" + text) }}
	}
	return []secret{
		key("GRPC_SERVER_TLS_KEY"),
		key("CONFIG_GRPC_XDS_CLIENT_TLS_KEY"),
		inline("CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", "authorization:Bearer "+marked, false),
		inline("CONFIG_GRPC_XDS_NODE_METADATA", "token="+marked, false),
		inline("CONFIG_GRPC_XDS_SERVER_URL", "dns://user:"+marked+"@127.0.0.1:1", true),
	}
}

// No variable of Envoy's service that names a file or a folder shows a private key that stands in it. Variables that a node
// ignores, such as passwords for Redis, are not shown either.
func TestEnvoysSettingsHideSecrets(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	w := newSecretWorld(t)
	key := w.privateKey("", nil)
	for _, setting := range envoysSettings {
		name, _, _ := strings.Cut(setting, "=")
		isPath := strings.HasSuffix(name, "CERT") || strings.HasSuffix(name, "_KEY") || name == "GRPC_UDS" || strings.HasSuffix(name, "DIRECTORY") || name == "RUNTIME_ROOT"
		if !isPath && !settings.IsNeedless(name) && !settings.IsUnsupported(name) {
			continue
		}
		env := []string{name + "=" + key.good}
		if strings.HasPrefix(name, "RUNTIME_") {
			env = slices.Concat(standInFolder(t), []string{"CONFIG_TYPE=FILE"}, env)
		}
		r := w.ratelimit(env...)[0]
		out := r.run(t)
		key.mustHide(t, name, r, out)
		if !strings.Contains(out, name) {
			t.Errorf("%s is not named in %s", name, out)
		}
	}
}

// Values with which a node could never reach its control plane stop it, because the errors of gRPC would show them.
func TestPlaneSecretsAreRefused(t *testing.T) {
	w := newSecretWorld(t)
	for _, setting := range []string{
		"CONFIG_GRPC_XDS_SERVER_URL=user:" + marked + "@" + w.admin,
		"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=Bearer " + marked + ":authorization",
		"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=authorization:Bearer " + marked + "\n",
	} {
		name, _, _ := strings.Cut(setting, "=")
		r := w.ratelimit(setting)[0]
		out := r.run(t)
		secret{mark: marked}.mustHide(t, name, r, out)
		if !strings.Contains(out, name+" contains a") {
			t.Errorf("%q prints %s, want an error about the variable", setting, out)
		}
	}
}

// The page about the gateways names each secret.
func TestGatewaysPageNamesSecrets(t *testing.T) {
	for _, s := range newSecretWorld(t).envoySecrets() {
		if !strings.Contains(page(t, "docs/tasks/envoy-gateway.md"), "`"+s.name+"`") {
			t.Errorf("envoy-gateway.md does not name %s", s.name)
		}
	}
}
