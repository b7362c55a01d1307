package commands

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A flagGroup is a topic heading in the help of serve, and the flags under it.
type flagGroup struct {
	topic string
	flags string // space-separated names, in display order
}

// serveFlagGroups returns the groups in display order. Every visible flag of serve must be in exactly one.
func serveFlagGroups() []flagGroup {
	return []flagGroup{
		{"General", "config help"},
		{"Node", "name role failure-domain zone"},
		{"Listener", "http api grpc admin redis peer gossip advertise-peer advertise-gossip"},
		{"Cluster", "join dns label serve-alone members-dir holders move-rate"},
		{"Failover", "peer-wait holder-wait fence forget-after"},
		{"Persistence", "state state-every state-sync"},
		{"Gateway", "upstream limit key trusted-proxies proxy-protocol-from upstream-proxy client-idle tls-cert tls-key"},
		{"Envoy rate limit service", "rls-config rls-ignore rls-headers rls-costs"},
		{"Cluster security", "secret-file secret-mode peer-ca peer-cert peer-key peer-names gossip-keyring insecure"},
		{
			"API and admin security",
			"api-tls-cert api-tls-key api-client-ca api-token-file api-budget-resets admin-tls-cert admin-tls-key admin-token-file admin-needs-token",
		},
		{"Connection", "max-conns max-conns-per-client max-conn-age max-conn-age-grace max-streams"},
		{"Memory and load shedding", "max-keys max-keys-per-limit max-calls max-body-memory max-body-files shed-after"},
		{"Shutdown", "drain-timeout drain-delay stream-drain-timeout"},
		{"Logging", "log-level log-format access-log"},
	}
}

// printServeUsage prints the usage of serve in cobra's format, but with the flags grouped by topic.
func printServeUsage(cmd *cobra.Command) error {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
	for _, g := range serveFlagGroups() {
		set := pflag.NewFlagSet(g.topic, pflag.ContinueOnError)
		set.SortFlags = false
		for name := range strings.FieldsSeq(g.flags) {
			if f := cmd.Flags().Lookup(name); f != nil { // cobra adds --help lazily
				set.AddFlag(f)
			}
		}
		fmt.Fprintf(&b, "\n%s flags:\n%s", g.topic, set.FlagUsages())
	}
	_, err := io.WriteString(cmd.OutOrStderr(), b.String())
	return err
}
