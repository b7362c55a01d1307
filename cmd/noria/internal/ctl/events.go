package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/ring"
)

// NewEvents returns the events command.
func NewEvents(p *cli.Process) *cobra.Command {
	var (
		c    Client
		back int
		list bool
	)
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Stream membership changes and partition moves",
		Long: `Prints a line for each membership change that the node observes and each partition that gets a new holder (owner),
until SIGINT. Reconnects automatically without repeating events.`,
		Example: `  noria events
  noria events --back 100 --list --output json
  noria events --node 127.0.0.1:8092`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			f := &eventPrinter{out: p.Stdout, color: p.Colorizer(p.Stdout), json: c.Out.Format == "json", list: list}
			path := "/console/live?only=events&back=" + strconv.Itoa(back)
			var err error
			if list {
				err = c.followWithRetry(cmd.Context(), path, f.handle, func(err error, _ time.Duration) error { return err })
			} else {
				err = c.followAndReport(cmd.Context(), p, path, f.handle)
			}
			if errors.Is(err, errListed) || errors.Is(err, context.Canceled) {
				return nil
			}
			return err
		},
	}
	own := cli.Section{Flags: cmd.Flags(), Name: "events"}
	own.Add("back", "back", "`NUMBER` of past events to show first", cli.Of(&back, "number", "20", cli.IntRange(0, 500)))
	own.Toggle("list", "list", "print past events and exit", &list)
	c.AddAdmin(cmd)
	return cmd
}

// errListed ends the stream after past events, for --list.
var errListed = errors.New("all are listed")

type eventID struct {
	node ring.Member
	seq  uint64
	at   int64
}

type eventPrinter struct {
	out   io.Writer
	color cli.Colorizer
	json  bool
	list  bool
	seen  seenEvents
}

// maxSeen bounds deduplication. A new stream replays fewer events.
const maxSeen = 10_000

type seenEvents map[eventID]bool

// isNew records e and reports whether it was unseen.
func (k *seenEvents) isNew(e console.Told) bool {
	id := eventID{e.Node, e.Seq, e.At.UnixNano()}
	if (*k)[id] {
		return false
	}
	if *k == nil || len(*k) >= maxSeen {
		*k = seenEvents{}
	}
	(*k)[id] = true
	return true
}

func (f *eventPrinter) handle(s streamMessage) error {
	switch s.event {
	case "lost":
		if !f.json {
			fmt.Fprintf(f.out, "%s\n",
				f.color.Yellow(fmt.Sprintf("%d events were dropped because they arrived faster than they were read", s.lost)))
		}
	case "caught":
		if f.list {
			return errListed
		}
	case "events":
		for _, e := range s.events {
			if !f.seen.isNew(e) {
				continue
			}
			if err := f.print(e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *eventPrinter) print(e console.Told) error {
	if f.json {
		enc := json.NewEncoder(f.out)
		enc.SetEscapeHTML(false)
		return enc.Encode(e)
	}
	text := cli.Printable(e.Text)
	switch e.Kind {
	case cluster.EventDead, cluster.EventFenced, cluster.EventSilenced, cluster.EventCold:
		text = f.color.Red(text)
	case cluster.EventJoined, cluster.EventBack, cluster.EventHeard:
		text = f.color.Green(text)
	case cluster.EventDraining, cluster.EventLeft, cluster.EventPromoted, cluster.EventGivenUp, cluster.EventPolicy, cluster.EventThreshold:
		text = f.color.Yellow(text)
	case cluster.EventTakenIn, cluster.EventHandedOver, cluster.EventFounded, cluster.EventAmended:
	}
	_, err := fmt.Fprintf(f.out, "%s  %s\n", e.At.Local().Format("15:04:05.000"), text)
	return err
}
