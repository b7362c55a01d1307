package limitscmd

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/callers"
)

// NewAPIKeys returns the api-keys command.
func NewAPIKeys(p *cli.Process) *cobra.Command {
	cmd := p.Group(&cobra.Command{
		Use:   "api-keys",
		Short: "Create, list, update, revoke and rotate API keys",
		Long: `Manages callers' API keys at runtime. A change made on one node reaches all nodes within a second. The policy must set
identities.keys, with or without a file. The cluster stores only each key's SHA-256 hash. Its first 16 digits are the
key's name, which is not secret.`,
		Example: `  noria api-keys create --id ann --tier pro --expires 90d > ann.key
  noria api-keys list
  noria api-keys rotate ann --grace 24h > ann.new.key
  noria api-keys revoke ann --why "left the company"`,
	})
	cmd.AddCommand(newKeyCreate(p), newKeyList(p), newKeyRevoke(p), newKeyRotate(p), newKeyUpdate(p))
	return cmd
}

func keyFlags(cmd *cobra.Command) cli.Section {
	return cli.Section{Flags: cmd.Flags(), Name: "api_keys"}
}

// addKeyText defines a string flag that the node validates.
func addKeyText(cmd *cobra.Command, name, usage string, to *string) {
	keyFlags(cmd).Add(name, name, usage, cli.Of(to, "text", "", cli.Text))
}

func newKeyCreate(p *cli.Process) *cobra.Command {
	var q callers.KeyRequest
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an API key and show it once",
		Long: `Creates a random API key for a caller and prints only the key to standard output. It cannot be shown again. Keys with
the same --id share buckets.`,
		Example: `  noria api-keys create --id ann --tier pro --expires 90d > ann.key
  noria api-keys create --id build --org acme --attribute team=search --why "ticket 123"`,
		Args: maxRedactedArgs(0),
	}
	c := newClient(p, cmd)
	addKeyText(cmd, "id", "`ID` of the key's owner (required)", &q.ID)
	addKeyText(cmd, "tier", "`TIER` of the key's owner; limits may depend on it", &q.Tier)
	addKeyText(cmd, "org", "`ORG` of the key's owner", &q.Org)
	keyFlags(cmd).Add("attribute", "attribute", "`NAME=VALUE` attribute of the key's owner; may be repeated", (*attributes)(&q.Attributes))
	addKeyText(cmd, "expires", "key `EXPIRY`: a duration such as 90d, a date, or an RFC 3339 time (default: never)", &q.Expires)
	addWhy(cmd, &q.Why)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if q.ID == "" {
			return cli.Usagef("--id is required: pass the name of the key's owner\n%s", cli.SeeHelp(cmd))
		}
		var made callers.NewKey
		if err := c.post(cmd.Context(), callers.PathAPIKeys, q, &made); err != nil {
			return err
		}
		return c.printNewKey(&made)
	}
	return cmd
}

func newKeyList(p *cli.Process) *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List API keys in the cluster and the node's key file",
		Example: "  noria api-keys list\n  noria api-keys list --id ann --output json",
		Args:    maxRedactedArgs(0),
	}
	c := newClient(p, cmd)
	addKeyText(cmd, "id", "list only keys with this caller `ID`", &id)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all := callers.Keys{Keys: []callers.Key{}}
		err := eachPage(cmd.Context(), c, callers.PathAPIKeys, url.Values{"id": {id}}, func(page callers.Keys) string {
			all.Keys = append(all.Keys, page.Keys...)
			return page.Next
		})
		if err != nil {
			return err
		}
		return c.print(all, func(w io.Writer) { printKeyTable(w, all.Keys) })
	}
	return cmd
}

func newKeyRevoke(p *cli.Process) *cobra.Command {
	var q callers.Revocation
	cmd := &cobra.Command{
		Use:   "revoke [NAME|ID]",
		Short: "Permanently revoke an API key, or all of a caller's keys",
		Long: `Revokes the key NAME, or all keys of the caller ID, including keys from the key file. Revocation is permanent. The
command is idempotent.`,
		Example: "  noria api-keys revoke 2bd806c97f0e00af --why leaked\n  noria api-keys revoke ann",
		Args:    maxRedactedArgs(1),
	}
	c := newClient(p, cmd)
	addKeyText(cmd, "id", "caller `ID`, instead of the argument", &q.ID)
	addWhy(cmd, &q.Why)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if q.Name, q.ID, err = nameOrID(cmd, args, q.ID); err != nil {
			return err
		}
		var a callers.RevokedKeys
		if err := c.post(cmd.Context(), callers.PathRevokeKey, q, &a); err != nil {
			return err
		}
		c.warn(a.Warnings...)
		return c.print(a, func(w io.Writer) {
			for _, k := range a.Keys {
				fmt.Fprintf(w, "revoked the key %s of %s, %s\n", cell(k.Name), cell(k.ID), replicationText(a.Outcome))
			}
			if len(a.Keys) == 0 {
				fmt.Fprintln(w, "already revoked, so nothing was changed")
			}
		})
	}
	return cmd
}

func newKeyRotate(p *cli.Process) *cobra.Command {
	var q callers.Rotation
	cmd := &cobra.Command{
		Use:   "rotate [NAME|ID]",
		Short: "Replace an API key, with a grace period for the old one",
		Long: `Replaces the key NAME, or the only active key of the caller ID, and prints only the new key to standard output. The old
key expires after the grace period, or at its original expiry if that is earlier.`,
		Example: "  noria api-keys rotate ann --grace 24h > ann.new.key\n  noria api-keys rotate 2bd806c97f0e00af --grace 0 --expires 90d --why leaked",
		Args:    maxRedactedArgs(1),
	}
	c := newClient(p, cmd)
	addKeyText(cmd, "id", "caller `ID`, instead of the argument", &q.ID)
	addKeyText(cmd, "grace", "`TIME` the old key stays valid, up to 90d; 0 revokes it (default: 24h)", &q.Grace)
	addKeyText(cmd, "expires", "new key's `EXPIRY`: a duration, a date, an RFC 3339 time, or never (default: the old key's)", &q.Expires)
	addWhy(cmd, &q.Why)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if q.Name, q.ID, err = nameOrID(cmd, args, q.ID); err != nil {
			return err
		}
		var made callers.NewKey
		if err := c.post(cmd.Context(), callers.PathRotateKey, q, &made); err != nil {
			return err
		}
		return c.printNewKey(&made)
	}
	return cmd
}

func newKeyUpdate(p *cli.Process) *cobra.Command {
	var q callers.KeyUpdate
	var tier, org string
	cmd := &cobra.Command{
		Use:   "update [NAME|ID]",
		Short: "Change an API key's organization or tier, keeping its secret",
		Long: `Moves the key NAME, or all valid keys of the caller ID, to another organization (team) or tier. Earlier spend stays with
the old organization.`,
		Example: "  noria api-keys update ann --org sales --why \"changed teams\"\n  noria api-keys update 2bd806c97f0e00af --tier pro",
		Args:    maxRedactedArgs(1),
	}
	c := newClient(p, cmd)
	addKeyText(cmd, "id", "caller `ID`, instead of the argument", &q.ID)
	addKeyText(cmd, "tier", "new `TIER` (default: unchanged)", &tier)
	addKeyText(cmd, "org", "new `ORG` (default: unchanged)", &org)
	addWhy(cmd, &q.Why)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if q.Name, q.ID, err = nameOrID(cmd, args, q.ID); err != nil {
			return err
		}
		if tier != "" {
			q.Tier = &tier
		}
		if org != "" {
			q.Org = &org
		}
		var a callers.UpdatedKeys
		if err := c.post(cmd.Context(), callers.PathUpdateKey, q, &a); err != nil {
			return err
		}
		c.warn(a.Warnings...)
		return c.print(a, func(w io.Writer) {
			for _, k := range a.Keys {
				fmt.Fprintf(w, "updated the key %s of %s to organization %s and tier %s, %s\n",
					cell(k.Name), cell(k.ID), cell(k.Org), cell(k.Tier), replicationText(a.Outcome))
			}
			if len(a.Keys) == 0 {
				fmt.Fprintln(w, "already up to date, so nothing was changed")
			}
		})
	}
	return cmd
}

// maxRedactedArgs bounds the argument count without echoing arguments, which may be API keys.
func maxRedactedArgs(most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > most {
			return cli.Usagef("unexpected argument (not shown because it may be a key), usage: %s\n%s", cmd.UseLine(), cli.SeeHelp(cmd))
		}
		return nil
	}
}

var keyName = regexp.MustCompile(`^[[:xdigit:]]{16}$`)

// nameOrID returns the key name or caller ID from the argument or --id.
func nameOrID(cmd *cobra.Command, args []string, flagID string) (name, id string, _ error) {
	switch {
	case (len(args) == 0) == (flagID == ""):
		return "", "", cli.Usagef("pass either an argument (a key name or caller ID) or --id\n%s", cli.SeeHelp(cmd))
	case flagID != "":
		return "", flagID, nil
	case keyName.MatchString(args[0]):
		return args[0], "", nil
	}
	return "", args[0], nil
}

// printNewKey writes only the key to stdout.
func (c *client) printNewKey(made *callers.NewKey) error {
	c.warn(made.Warnings...)
	return c.print(made, func(w io.Writer) {
		k, life := made.Key, "never expires"
		if k.Expires != nil {
			life = "expires at " + formatTime(k.Expires, "")
		}
		fmt.Fprintf(c.p.Stderr, "created the key %s for %s, %s; it %s, and is shown only once\n",
			cell(k.Name), cell(k.ID), replicationText(made.Outcome), life)
		switch old := made.Replaced; {
		case old == nil:
		case old.Expires == nil:
			fmt.Fprintf(c.p.Stderr, "the old key %s is revoked\n", cell(old.Name))
		default:
			fmt.Fprintf(c.p.Stderr, "the old key %s is valid until %s\n", cell(old.Name), formatTime(old.Expires, ""))
		}
		fmt.Fprintln(w, cli.Printable(made.Secret))
	})
}

func printKeyTable(w io.Writer, keys []callers.Key) {
	if len(keys) == 0 {
		fmt.Fprintln(w, "no API keys")
		return
	}
	rows := []string{cli.Row("NAME", "ID", "TIER", "ORG", "STATE", "FROM", "CREATED", "EXPIRES", "ATTRIBUTES")}
	for _, k := range keys {
		from := "fleet"
		if k.InFile {
			from = "file"
		}
		rows = append(rows, cli.Row(cell(k.Name), cell(k.ID), cell(k.Tier), cell(k.Org), cell(k.State), from,
			formatTime(k.Created, "-"), formatTime(k.Expires, "-"), cell((*attributes)(&k.Attributes).String())))
	}
	cli.Table(w, rows...)
}

// attributes is the value of the flag --attribute.
type attributes map[string]string

// Set implements pflag.Value.
func (a *attributes) Set(s string) error {
	name, value, _ := strings.Cut(s, "=")
	if _, twice := (*a)[name]; twice || name == "" || value == "" {
		return errors.New("expected NAME=VALUE, without duplicate names")
	}
	if *a == nil {
		*a = attributes{}
	}
	(*a)[name] = value
	return nil
}

// String implements pflag.Value.
func (a *attributes) String() string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(*a)) {
		pairs = append(pairs, name+"="+(*a)[name])
	}
	return strings.Join(pairs, " ")
}

// Type implements pflag.Value.
func (*attributes) Type() string { return "attribute" }
