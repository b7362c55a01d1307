package cli

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cluster"
)

// A Value is the value of a flag, of any type. The errors of its parse function describe valid values: "want a whole number".
type Value[T any] struct {
	to    *T
	parse func(string) (T, error)
	text  string // as the user wrote it
	kind  string // name of the type in the help
}

// String implements pflag.Value.
func (v *Value[T]) String() string { return v.text }

// Type implements pflag.Value.
func (v *Value[T]) Type() string { return v.kind }

// Set implements pflag.Value.
func (v *Value[T]) Set(s string) error {
	parsed, err := v.parse(s)
	if err != nil {
		return err
	}
	*v.to, v.text = parsed, s
	return nil
}

func (v *Value[T]) try(text string) error {
	_, err := v.parse(text)
	return err
}

// Of returns a flag value that converts its text with the function parse, and stores the result in *to. If byDefault is not empty,
// it is stored first.
func Of[T any](to *T, kind, byDefault string, parse func(string) (T, error)) *Value[T] {
	v := &Value[T]{to: to, parse: parse, kind: kind, text: byDefault}
	if byDefault != "" {
		if parsed, err := parse(byDefault); err == nil { // a test sets every default again, so an error cannot go unnoticed
			*to = parsed
		}
	}
	return v
}

// A List is the value of a flag that has several strings. They are separated by commas, or the flag is repeated.
type List struct {
	To    *[]string
	Parse func(string) (string, error)
	set   bool // whether Set appends to the list; its first call replaces the default instead
	Kind  string
}

// String implements pflag.Value.
func (l *List) String() string { return strings.Join(*l.To, ",") }

// Type implements pflag.Value.
func (l *List) Type() string { return l.Kind }

// Clear empties the list.
func (l *List) Clear() { *l.To, l.set = nil, true }

// Set implements pflag.Value.
func (l *List) Set(s string) error {
	if !l.set {
		l.Clear()
	}
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		one, err := l.Parse(part)
		if err != nil {
			return err
		}
		*l.To = append(*l.To, one)
	}
	return nil
}

// ListOf returns a list that checks strings with the function parse, and stores them in *to. byDefault is its value until it is
// set.
func ListOf(to *[]string, byDefault, kind string, parse func(string) (string, error)) *List {
	*to = strings.Split(byDefault, ",")
	return &List{To: to, Parse: parse, Kind: kind}
}

// Text accepts any string that is not empty.
func Text(s string) (string, error) { return strict.Text(s) }

// Whole returns a parser for whole numbers in the given range.
func Whole(least, most int) func(string) (int, error) { return strict.Whole(least, most) }

// Duration returns a parser for durations in the given range.
func Duration(least, most time.Duration) func(string) (time.Duration, error) {
	return strict.Duration(least, most)
}

// yesNo parses true or false.
func yesNo(s string) (bool, error) {
	yes, err := strict.YesNo(s)
	if err != nil {
		return false, &notOneOf{err, []string{"true", "false"}}
	}
	return yes, nil
}

// Choice returns a parser that accepts only the known words. Its errors have the type notOneOf.
func Choice(known ...string) func(string) (string, error) {
	read := strict.Choice(known...)
	return func(s string) (string, error) {
		word, err := read(s)
		if err != nil {
			return "", &notOneOf{err, known}
		}
		return word, nil
	}
}

// Role parses the role of a node in its cluster.
func Role(s string) (cluster.Role, error) {
	word, err := Choice(string(cluster.RoleAuto), string(cluster.RoleHolder), string(cluster.RoleGateway))(s)
	return cluster.Role(word), err
}

// Address parses a host and port to listen on. The host defaults to 127.0.0.1. To be reachable from other machines, a user must
// write 0.0.0.0 or [::].
func Address(s string) (string, error) {
	host, port, err := hostPort(s)
	if err != nil {
		return "", err
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// Remote parses a host and port to connect to.
func Remote(s string) (string, error) {
	host, port, err := hostPort(s)
	if err != nil {
		return "", err
	}
	if port == "0" {
		return "", errors.New("expected HOST:PORT with a port from 1 to 65535")
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// Advertised parses the host and port that are told to other nodes. The port is optional.
func Advertised(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil {
		s = net.JoinHostPort(s, "0") // Kubernetes gives a pod its address without brackets
	} else if !strings.Contains(s, ":") {
		s += ":0"
	}
	host, port, err := hostPort(s)
	if err != nil || host == "" {
		return "", errors.New("expected a HOST or HOST:PORT that other nodes can reach")
	}
	return net.JoinHostPort(host, port), nil
}

// hostPort splits s, whose host may be empty.
func hostPort(s string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(s)
	if err != nil {
		return "", "", errors.New("expected HOST:PORT, as in 127.0.0.1:PORT")
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return "", "", errors.New("expected HOST:PORT with a port from 0 to 65535")
	}
	if strings.ContainsAny(host, " \t\r\n/") {
		return "", "", errors.New("expected HOST:PORT, as in 127.0.0.1:PORT")
	}
	return host, port, nil
}
