package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
)

// NewTop returns the top command.
func NewTop(p *cli.Process) *cobra.Command {
	var c Client
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Monitor a cluster live in the terminal",
		Long: `Shows member health and load, decisions per second, moving partitions, hot keys and recent events. The node you contact
collects the data from all members. Only admins see keys: callers with the token if the node requires one, otherwise
callers on the node's machine.

Press q, Esc or Ctrl-C to quit. The command reconnects automatically. With --output json, it prints the cluster state as
one JSON line per second until SIGINT.`,
		Example: `  noria top
  noria top --node 127.0.0.1:8092
  noria top --output json | jq .rates`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if c.Out.Format == "json" {
				return c.streamJSON(cmd.Context(), p)
			}
			if !cli.IsTerminal(p.Stdout) {
				return cli.Usagef("standard output is not a terminal: use --output json")
			}
			return c.top(cmd.Context(), p)
		},
	}
	c.AddAdmin(cmd)
	return cmd
}

func (c *Client) streamJSON(ctx context.Context, p *cli.Process) error {
	enc := json.NewEncoder(p.Stdout)
	enc.SetEscapeHTML(false)
	return c.followAndReport(ctx, p, "/console/live", func(s streamMessage) error {
		if s.event != "state" {
			return nil
		}
		return enc.Encode(s.state)
	})
}

func (c *Client) top(ctx context.Context, p *cli.Process) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	screen := &screen{admin: c.Admin, color: cli.Colorizer(p.ColorEnabled()), width: 80, height: 24, zone: time.Local}
	program := tea.NewProgram(screen, tea.WithContext(ctx), tea.WithInput(keyboard(p.Stdin)),
		tea.WithOutput(p.Stdout), tea.WithoutSignalHandler())
	fatal := make(chan error, 1)
	go func() {
		fatal <- c.followWithRetry(ctx, "/console/live?back=20", func(s streamMessage) error {
			program.Send(s)
			return nil
		}, func(err error, wait time.Duration) error {
			program.Send(outage{err, time.Now().Add(wait)})
			return nil
		})
		program.Quit()
	}()
	_, err := program.Run()
	stop()
	if streamErr := <-fatal; streamErr != nil {
		return streamErr
	}
	if err != nil && !errors.Is(err, tea.ErrProgramKilled) {
		return &cli.Exit{Status: cli.StatusFailed, Err: err}
	}
	if screen.state == nil && screen.down != nil {
		return screen.down.err
	}
	return nil
}

// keyboard returns stdin if it is a terminal, and otherwise nil. With any input, Bubble Tea queries the
// terminal and changes how it reports keys. Nothing would read the replies, and Ctrl-C would not raise SIGINT.
func keyboard(stdin io.Reader) io.Reader {
	if f, ok := stdin.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// An outage is a lost connection and its next retry.
type outage struct {
	err  error
	next time.Time
}

// A tick refreshes the displayed times.
type tick struct{}

func nextTick() tea.Cmd {
	return tea.Tick(time.Second, func(time.Time) tea.Msg { return tick{} })
}

// Init implements tea.Model.
func (s *screen) Init() tea.Cmd { return nextTick() }

// View implements tea.Model.
func (s *screen) View() tea.View { return tea.View{Content: s.render(), AltScreen: true} }

// Update implements tea.Model.
func (s *screen) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.KeyPressMsg:
		switch msg.String() {
		case "q", "Q", "esc", "ctrl+c":
			return s, tea.Quit
		}
	case tea.WindowSizeMsg:
		s.width, s.height = msg.Width, msg.Height
	case streamMessage:
		s.handle(msg)
	case outage:
		s.down = &msg
	case tick:
		return s, nextTick()
	}
	return s, nil
}

func (s *screen) handle(m streamMessage) {
	s.down = nil
	switch m.event {
	case "state":
		state := m.state
		s.state = &state
		if state.Ready {
			s.rateSamples = append(s.rateSamples, state.Rates.Sum())
			s.rateSamples = s.rateSamples[max(0, len(s.rateSamples)-maxRateSamples):]
		}
	case "events":
		for _, e := range m.events {
			if s.seen.isNew(e) { // a new connection repeats earlier events
				s.recent = append(s.recent, e)
			}
		}
		s.recent = s.recent[max(0, len(s.recent)-maxRecentEvents):]
	}
}

const (
	maxRateSamples  = 300
	maxRecentEvents = 100
)

// A screen is the model of top. View depends only on its fields.
type screen struct {
	admin         string // address
	color         cli.Colorizer
	width, height int

	state       *console.State // nil before the first
	down        *outage        // nil while there is a connection
	rateSamples []float64      // decisions per second, the newest last
	recent      []console.Told // the newest last
	seen        seenEvents
	zone        *time.Location
	now         func() time.Time
}
