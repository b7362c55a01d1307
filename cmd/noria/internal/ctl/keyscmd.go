package ctl

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/keys"
	"github.com/noriahq/noria/internal/textfile"
)

// NewKeys returns the keys command.
func NewKeys(p *cli.Process) *cobra.Command {
	cmd := p.Group(&cobra.Command{
		Use:   "keys",
		Short: "Manage gossip encryption keys",
		Long: `Lists and changes the gossip encryption keys of a running cluster. The node you contact applies each change to all
members, which persist their keys in their --gossip-keyring files. Requires an admin token. The output shows only key IDs,
which do not reveal the keys.

If a step fails on some members, the output names them, and you can safely rerun the command. Changes are rejected while
members are missing, because they could not rejoin with the old keys. --force overrides this check.`,
		Example: `  noria keys list --secure secure
  noria keys rotate --secure secure
  noria keys generate > gossip.keys`,
	})
	cmd.AddCommand(newKeysGenerate(p),
		newKeysAction(p, "list", "List each member's installed and active keys", ""),
		newKeysAction(p, "install", "Install a new key, or the one in --key-file, on all members", ""),
		newKeysAction(p, "use", "Make all members encrypt with an installed key", "ID"),
		newKeysAction(p, "remove", "Remove a key that no member encrypts with", "ID"),
		newKeysAction(p, "rotate", "Install a new key, switch to it and remove all others", ""))
	return cmd
}

func newKeysGenerate(p *cli.Process) *cobra.Command {
	bytes := 0
	cmd := &cobra.Command{
		Use:     "generate",
		Short:   "Print a new key for a --gossip-keyring file",
		Example: "  noria keys generate > gossip.keys",
		Args:    redactedArgs(),
		RunE: func(*cobra.Command, []string) error {
			key := make([]byte, bytes)
			_, _ = rand.Read(key) // never fails
			_, err := fmt.Fprintln(p.Stdout, base64.StdEncoding.EncodeToString(key))
			return err
		},
	}
	cli.Section{Flags: cmd.Flags(), Name: "keys"}.Add("bytes", "bytes", "key size in `BYTES`: 16, 24 or 32",
		cli.Of(&bytes, "number", "32", func(s string) (int, error) {
			n, err := cli.IntRange(16, 32)(s)
			if err != nil || n%8 != 0 {
				return 0, errors.New("expected 16, 24 or 32")
			}
			return n, nil
		}))
	return cmd
}

// newKeysAction returns a subcommand. argument names its positional argument, or is "".
func newKeysAction(p *cli.Process, action, short, argument string) *cobra.Command {
	var (
		c    Client
		q    = keys.Request{Action: action}
		file string
	)
	use, example, args := action, "  noria keys "+action+" --secure secure", redactedArgs()
	if argument != "" {
		use, example, args = action+" "+argument, "  noria keys "+action+" 0123456789abcdef --secure secure", redactedArgs(argument)
	}
	cmd := &cobra.Command{
		Use: use, Short: short, Example: example, Args: args,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 1 {
				if q.ID = args[0]; len(q.ID) > len(gossip.KeyID(nil)) { // may be a key, which must not reach responses or logs
					return cli.Usagef("expected a key ID of 16 hexadecimal digits, as shown by \"noria keys list\"")
				}
			}
			if file != "" {
				if q.Key, err = firstKey(p, file); err != nil {
					return err
				}
			}
			result, err := c.keys(cmd.Context(), q)
			if err != nil && len(result.Members) == 0 {
				return err
			}
			if printed := c.Out.Print(p.Stdout, result, keysText(p.Colorizer(p.Stdout), result)); printed != nil {
				return printed
			}
			return err
		},
	}
	c.AddAdmin(cmd)
	own := cli.Section{Flags: cmd.Flags(), Name: "keys"}
	if action == "install" {
		own.Path("key-file", "key_file", "install the first key in `FILE`; - for standard input (default: a new key)", &file)
	}
	if action != "list" {
		own.Toggle("force", "force", "proceed even if members are missing; you must update their keys manually", &q.Force)
	}
	return cmd
}

// redactedArgs is cli.ExactArgs without echoing extra arguments, which may be keys.
func redactedArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > len(names) {
			return cli.Usagef("unexpected argument (not shown because it may be a key), usage: %s\n%s", cmd.UseLine(), cli.SeeHelp(cmd))
		}
		return cli.ExactArgs(names...)(cmd, args)
	}
}

// firstKey returns the first key in a file, in base64.
func firstKey(p *cli.Process, path string) (string, error) {
	read := func() ([]byte, error) { return readCredentialFile(path) }
	if path == "-" {
		read = func() ([]byte, error) { return io.ReadAll(io.LimitReader(p.Stdin, gossip.MaxKeyFile)) }
	}
	b, err := read()
	if err != nil {
		return "", cli.Usagef("--key-file: %w", err)
	}
	all, err := gossip.ParseKeys(textfile.UTF8(b))
	if err != nil {
		return "", cli.Usagef("--key-file is %s: %w", path, err)
	}
	return base64.StdEncoding.EncodeToString(all[0]), nil
}

// minKeysTimeout allows for updating every member.
const minKeysTimeout = 2 * time.Minute

// keys sends q to c's node, which applies it to all members.
func (c *Client) keys(ctx context.Context, q keys.Request) (keys.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, max(c.Timeout, minKeysTimeout))
	defer cancel()
	var result keys.Result
	res, err := c.post(ctx, adminapi.PathKeys, q, c.connectionError)
	if err != nil {
		return result, err
	}
	if json.Unmarshal(res.body, &result) != nil || res.code != http.StatusOK && result.Error == "" {
		return keys.Result{}, c.statusError(res)
	}
	switch {
	case result.Error == "":
		return result, nil
	case res.code == http.StatusBadRequest:
		return result, cli.Usagef("%s", result.Error)
	}
	return result, &cli.Exit{Status: cli.StatusFailed, Err: errors.New(result.Error)}
}

func keysText(c cli.Colorizer, r keys.Result) func(io.Writer) {
	return func(w io.Writer) {
		for _, s := range r.Steps {
			done := c.Green("done")
			if s.Confirmed < s.Members {
				done = c.Yellow("failed on some members")
			}
			fmt.Fprintf(w, "%-7s %s at %d of %d members: %s\n", s.Action, s.Key, s.Confirmed, s.Members, done)
		}
		if len(r.Steps) > 0 {
			fmt.Fprintln(w)
		}
		rows := []string{cli.Row("MEMBER", "ACTIVE KEY", "OTHER KEYS")}
		for _, m := range r.Members {
			switch {
			case m.Error != "":
				rows = append(rows, cli.Row(m.ID, c.Yellow(m.Error), ""))
			case len(m.Keys) > 0:
				rows = append(rows, cli.Row(m.ID, m.Keys[0], strings.Join(m.Keys[1:], " ")))
			}
		}
		cli.Table(w, rows...)
		switch {
		case len(r.Missing) > 0:
			fmt.Fprintln(w, "\n"+c.Yellow(fmt.Sprintf("Missing: %v", r.Missing)))
		case r.Same:
			fmt.Fprintln(w, "\n"+c.Green("All members have the same keys."))
		default:
			fmt.Fprintln(w, "\n"+c.Yellow("Members have different keys."))
		}
	}
}
