package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// ratelimit returns a debug-level ratelimit command that fails on a busy port before connecting anywhere.
func (w *secretFixture) ratelimit(env ...string) []secretRun {
	return []secretRun{{args: []string{ratelimit}, env: slices.Concat(ratelimitPortEnv(), []string{
		"LOG_LEVEL=debug", "NORIA_LISTEN_GOSSIP=" + w.busyAddr, "CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + w.admin,
		"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=" + w.validFile("a.crt"), "GRPC_SERVER_TLS_KEY=" + w.validFile("a.key"),
		"CONFIG_GRPC_XDS_SERVER_USE_TLS=true", "CONFIG_GRPC_XDS_CLIENT_TLS_CERT=" + w.validFile("a.crt"),
		"CONFIG_GRPC_XDS_CLIENT_TLS_KEY=" + w.validFile("a.key"),
	}, env)}}
}

func (w *secretFixture) envoySecrets() []secret {
	key := func(name string) secret {
		return w.privateKey(name, func(text string) []secretRun { return w.ratelimit(name + "=" + w.secretFile(text)) })
	}
	inline := func(name, good string, rejected bool) secret {
		return secret{
			name: name, good: good, mark: canary, rejected: rejected,
			runs: func(text string) []secretRun { return w.ratelimit(name + "=" + text) },
		}
	}
	return []secret{
		key("GRPC_SERVER_TLS_KEY"),
		key("CONFIG_GRPC_XDS_CLIENT_TLS_KEY"),
		inline("CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", "authorization:Bearer "+canary, false),
		inline("CONFIG_GRPC_XDS_NODE_METADATA", "token="+canary, false),
		inline("CONFIG_GRPC_XDS_SERVER_URL", "dns://user:"+canary+"@127.0.0.1:1", true),
	}
}

// Neither a private key in a path variable nor an ignored variable, such as a Redis password, is printed.
func TestEnvoyVariablesAreRedacted(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	w := newSecretFixture(t)
	key := w.privateKey("", nil)
	for _, setting := range envoySettings {
		name, _, _ := strings.Cut(setting, "=")
		isPath := strings.HasSuffix(name, "CERT") || strings.HasSuffix(name, "_KEY") || name == "GRPC_UDS" ||
			strings.HasSuffix(name, "DIRECTORY") || name == "RUNTIME_ROOT"
		if !isPath && !settings.IsInapplicable(name) && !settings.IsUnsupported(name) {
			continue
		}
		env := []string{name + "=" + key.good}
		if strings.HasPrefix(name, "RUNTIME_") {
			env = slices.Concat(ratelimitDirEnv(t), []string{"CONFIG_TYPE=FILE"}, env)
		}
		r := w.ratelimit(env...)[0]
		out := r.run(t)
		key.mustHide(t, name, r, out)
		if !strings.Contains(out, name) {
			t.Errorf("%s is not named in %s", name, out)
		}
	}
}

// Unusable control plane settings stop the node, because gRPC's errors would print them.
func TestInvalidXDSSecretsAreRejected(t *testing.T) {
	w := newSecretFixture(t)
	for _, setting := range []string{
		"CONFIG_GRPC_XDS_SERVER_URL=user:" + canary + "@" + w.admin,
		"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=Bearer " + canary + ":authorization",
		"CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=authorization:Bearer " + canary + "\n",
	} {
		name, _, _ := strings.Cut(setting, "=")
		r := w.ratelimit(setting)[0]
		out := r.run(t)
		secret{mark: canary}.mustHide(t, name, r, out)
		if !strings.Contains(out, name+" contains a") {
			t.Errorf("%q prints %s, want an error about the variable", setting, out)
		}
	}
}

func TestGatewaysPageNamesSecrets(t *testing.T) {
	for _, s := range newSecretFixture(t).envoySecrets() {
		if !strings.Contains(page(t, "docs/tasks/envoy-gateway.md"), "`"+s.name+"`") {
			t.Errorf("envoy-gateway.md does not name %s", s.name)
		}
	}
}
