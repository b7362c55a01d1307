package server

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"time"
)

// A notifier reports the state of a service to systemd, by the protocol of sd_notify(3). With Type=notify, the unit
// is up when the node is ready. With WatchdogSec=, systemd restarts a node that hangs. The zero value does nothing.
type notifier struct {
	socket string        // NOTIFY_SOCKET; "" for none
	Every  time.Duration // interval of systemd's watchdog; 0 for none
	log    *slog.Logger
}

// NewNotifier returns the notifier for the socket and the watchdog in env. pid is the ID of this process.
func NewNotifier(env map[string]string, pid int, log *slog.Logger) notifier {
	n := notifier{socket: env["NOTIFY_SOCKET"], log: log}
	us, err := strconv.ParseInt(env["WATCHDOG_USEC"], 10, 64)
	if of := env["WATCHDOG_PID"]; err == nil && us > 0 && (of == "" || of == strconv.Itoa(pid)) {
		n.Every = time.Duration(us) * time.Microsecond
	}
	return n
}

// Tell sends state to systemd: lines of NAME=VALUE.
func (n notifier) Tell(state string) {
	if n.socket == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: n.socket, Net: "unixgram"}) // this also handles @, which marks an abstract socket
	if err == nil {
		_, err = conn.Write([]byte(state))
		_ = conn.Close() // the datagram has been sent
	}
	if err != nil {
		n.log.Warn("cannot notify systemd", "err", err)
	}
}

// reloading tells systemd that the service is reading its files again. The reload lasts until READY=1 is sent. With
// Type=notify-reload, systemd waits for both messages.
func (n notifier) reloading() {
	if n.socket != "" {
		n.Tell("RELOADING=1\nMONOTONIC_USEC=" + strconv.FormatInt(monotonic().Microseconds(), 10))
	}
}

// watch resets the watchdog twice in each interval, until ctx ends. Before each reset it calls the function alive, so if that call
// hangs, the watchdog expires.
func (n notifier) watch(ctx context.Context, alive func()) error {
	if n.socket == "" || n.Every == 0 {
		return nil
	}
	tick := time.NewTicker(max(n.Every/2, time.Millisecond))
	defer tick.Stop()
	for {
		alive()
		n.Tell("WATCHDOG=1")
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}
