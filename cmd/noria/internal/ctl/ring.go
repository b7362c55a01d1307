package ctl

import (
	"cmp"
	"fmt"
	"io"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
)

// NewRing returns the ring command.
func NewRing(p *cli.Process) *cobra.Command {
	var c Client
	cmd := &cobra.Command{
		Use:   "ring [KEY]...",
		Short: "Show which node holds a key, or the partition distribution",
		Long: `Shows each key's partition, target (intended owner), holder (current owner), heir (backup with the replica) and term
(how many holders the partition has had). Without a key, shows how many partitions have each node as their target.`,
		Example: `  noria ring
  noria ring user:42 user:43 --node 127.0.0.1:8092`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > clusteradmin.MaxRingKeys {
				return cli.Usagef("%d keys, expected at most %d\n%s", len(args), clusteradmin.MaxRingKeys, cli.SeeHelp(cmd))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			path := "/ring"
			if len(args) > 0 {
				path += "?" + url.Values{"key": args}.Encode()
			}
			var a clusteradmin.RingAnswer
			if err := c.Get(cmd.Context(), path, &a); err != nil {
				return err
			}
			return c.Out.Print(p.Stdout, a, func(w io.Writer) { ringText(a, w) })
		},
	}
	c.AddAdmin(cmd)
	return cmd
}

// ringText prints the placement of a's keys, or the members if it has none.
func ringText(a clusteradmin.RingAnswer, w io.Writer) {
	if len(a.Keys) > 0 {
		rows := []string{cli.Row("KEY", "PARTITION", "TARGET", "HOLDER", "HEIR", "TERM")}
		for _, k := range a.Keys {
			rows = append(rows,
				cli.Row(keyText(k.Key), k.Partition, cmp.Or(k.Target, "-"), cmp.Or(k.Holder, "-"), cmp.Or(k.Heir, "-"), k.Term))
		}
		cli.Table(w, rows...)
		return
	}
	all := 0
	for _, m := range a.Members {
		all += m.Partitions
	}
	fmt.Fprintf(w, "epoch %s, %s\n", a.Epoch, a.Ring)
	rows := []string{cli.Row("MEMBER", "PARTITIONS", "SHARE")}
	for _, m := range a.Members {
		rows = append(rows, cli.Row(m.ID, cli.Count(m.Partitions), fmt.Sprintf("%.1f%%", 100*float64(m.Partitions)/float64(max(1, all)))))
	}
	cli.Table(w, rows...)
}
