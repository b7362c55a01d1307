package ctl

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/internal/admin/console"
)

// topState returns a three-node cluster with one dead node.
func topState() console.State {
	return console.State{
		Node: "ams-1", Label: "shop", Ready: true, Partitions: 16384, Moving: 2664, Unheld: 120, Policies: 1, Admin: true,
		Rates: console.Rates{Allowed: 8210, Denied: 1034.4, Degraded: 12.3},
		Members: []console.Member{
			{
				ID: "ams-1", Role: cluster.RoleHolder, Version: "v1.4.0", Health: console.Well, Self: true,
				Targets: 8397, Held: 8397, Rates: console.Rates{Allowed: 4100, Denied: 500}, Peers: 2300,
				Keys: 102_331, Uptime: 26 * time.Hour,
			},
			{
				ID: "ams-2", Role: cluster.RoleHolder, Version: "v1.4.0", Health: console.Moving, Wanted: 2544,
				Targets: 7987, Held: 5323, Rates: console.Rates{Allowed: 4110, Denied: 534.4, Degraded: 12.3},
				Peers: 2210, Keys: 98_120, Uptime: 3 * time.Minute,
			},
			{ID: "fra-1", Role: cluster.RoleHolder, Health: console.Dead, Why: "disappeared without leaving"},
		},
		Hot: []cluster.HotKey{
			{Key: "tenant:42", Rate: 812.4, Leased: 400},
			{Key: "ip:\x1b[2J198.51.100.7", Rate: 73.2, Denied: 60},
			{Key: "日本語のキー", Rate: 9.6},
		},
	}
}

func topScreen(width, height int) *screen {
	s := &screen{admin: "127.0.0.1:8082", width: width, height: height, zone: time.UTC, now: func() time.Time { return time.Unix(1000, 0) }}
	s.handle(streamMessage{event: "state", state: topState()})
	for i := range 40 {
		s.rateSamples = append(s.rateSamples, float64(9000+i*i%700))
	}
	var events []console.Told
	for i := range 30 {
		events = append(events,
			console.Told{At: time.Unix(int64(i), 0).In(time.UTC), Text: fmt.Sprintf("event %d", i)})
	}
	s.handle(streamMessage{event: "events", events: events})
	return s
}

func TestTopScreens(t *testing.T) {
	clitest.Golden(t, "top/80x24.txt", topScreen(80, 24).View().Content+"\n")
	clitest.Golden(t, "top/140x40.txt", topScreen(140, 40).View().Content+"\n")
	s := topScreen(80, 24)
	s.Update(outage{errors.New("node at 127.0.0.1:8082: connect: connection refused"), time.Unix(1004, 0)})
	clitest.Golden(t, "top/lost.txt", s.View().Content+"\n")
}

// Quitting restores what the terminal showed before.
func TestTopUsesAlternateScreen(t *testing.T) {
	if !topScreen(80, 24).View().AltScreen {
		t.Error("top draws over the terminal's scrollback")
	}
}

// Lost spend or a failing journal is not healthy.
func TestSummaryOfSavedState(t *testing.T) {
	for want, st := range map[string]console.State{
		"2 members, all healthy":                  {},
		"spend unknown in 5,461 partitions":       {Unknown: 5461},
		"1 of 2 members cannot write the journal": {JournalFails: 1},
	} {
		st.Ready, st.Members = true, []console.Member{{Health: console.Well}, {Health: console.Well}}
		if got := summary(&st); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The view fits any terminal, and keys cannot move the cursor.
func TestTopFits(t *testing.T) {
	for width := 20; width <= 200; width += 7 {
		for height := 3; height <= 60; height += 3 {
			s := topScreen(80, 24)
			s.Update(tea.WindowSizeMsg{Width: width, Height: height})
			s.color = true
			lines := strings.Split(s.View().Content, "\n")
			if len(lines) > height {
				t.Fatalf("%dx%d: %d lines", width, height, len(lines))
			}
			for _, line := range lines {
				if got := ansi.StringWidth(line); got > width {
					t.Fatalf("%dx%d: a line is %d wide: %q", width, height, got, line)
				}
				if strings.Contains(line, "\x1b[2J") {
					t.Fatalf("%dx%d: a key clears the screen: %q", width, height, line)
				}
			}
		}
	}
}

func TestTopQuitKeysAndReconnect(t *testing.T) {
	s := topScreen(80, 24)
	for _, k := range []tea.KeyPressMsg{
		{Code: 'q', Text: "q"}, {Code: 'q', Text: "Q", Mod: tea.ModShift}, {Code: tea.KeyEscape}, {Code: 'c', Mod: tea.ModCtrl},
	} {
		if _, cmd := s.Update(k); cmd == nil || cmd() != tea.Quit() {
			t.Errorf("%s does not end it", k)
		}
	}
	if _, cmd := s.Update(tea.KeyPressMsg{Code: 'x', Text: "x"}); cmd != nil {
		t.Error("x does something")
	}
	s.Update(outage{errors.New("gone"), time.Unix(0, 0)})
	s.Update(streamMessage{event: "beat"})
	if strings.Contains(s.View().Content, "no connection") {
		t.Error("it says that there is no connection though there is one")
	}
}

func TestTopDeduplicatesEvents(t *testing.T) {
	s := topScreen(80, 24)
	before := len(s.recent)
	s.Update(outage{errors.New("gone"), time.Unix(0, 0)})
	s.handle(streamMessage{event: "events", events: append([]console.Told{}, s.recent...)})
	s.handle(streamMessage{event: "events", events: []console.Told{{Node: "ams-1", Seq: 99, Text: "new"}}})
	if len(s.recent) != before+1 {
		t.Errorf("%d events are shown, want %d", len(s.recent), before+1)
	}
}
