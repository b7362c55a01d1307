//go:build !linux

package chaos

import (
	"context"
	"errors"
	"net"
	"time"
)

// Networks is not supported on this system: only Linux has network namespaces.
type Networks struct{}

// NewNetworks returns an error: only Linux has network namespaces.
func NewNetworks(context.Context, time.Duration, float64) (*Networks, error) {
	return nil, errNoNetworks
}

var errNoNetworks = errors.New("network namespaces need Linux: remove cuts, delay and loss from the plan")

func (*Networks) add(context.Context, string) (string, error) { return "", errNoNetworks }
func (*Networks) inside(string) []string                      { return nil }
func (*Networks) cut(context.Context, string, string) error   { return errNoNetworks }
func (*Networks) heal(context.Context) error                  { return errNoNetworks }

func (*Networks) dial(context.Context, string, string) (net.Conn, error) { return nil, errNoNetworks }

func (*Networks) listen(string, string) (net.Listener, error) { return nil, errNoNetworks }

func (*Networks) block(context.Context, string, string, string, Rule) error { return errNoNetworks }

// Close does nothing.
func (*Networks) Close() error { return nil }
