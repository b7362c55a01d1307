package commands

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The exit statuses.
const (
	statusFine        = 0
	statusFailed      = 1 // denied, or an error that is not about usage
	statusUsage       = 2 // wrong usage or configuration
	statusUnreachable = 3 // could not reach a node
)

// An exit is an error with the exit status of the process.
type exit struct {
	status int
	err    error // nil if the command has printed everything itself
}

// Error implements error.
func (e *exit) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit status %d", e.status)
	}
	return e.err.Error()
}

// Unwrap returns the error that e carries.
func (e *exit) Unwrap() error { return e.err }

// usagef returns an error that ends the process with statusUsage.
func usagef(format string, args ...any) error {
	return &exit{status: statusUsage, err: fmt.Errorf(format, args...)}
}

// denied returns the error of a command that has already printed the denial.
func denied() error { return &exit{status: statusFailed} }

// unreachable returns err, a gRPC error from the node at addr, with its exit status and an explanation.
func unreachable(addr string, err error) error {
	switch code := status.Code(err); {
	case errors.Is(err, context.Canceled), code == codes.Canceled:
		return &exit{status: statusFailed, err: errors.New("stopped")}
	case code == codes.Unavailable, code == codes.DeadlineExceeded, errors.Is(err, context.DeadlineExceeded):
		return &exit{status: statusUnreachable, err: fmt.Errorf("node at %s: %s", addr, reason(err))}
	case code == codes.InvalidArgument:
		return &exit{status: statusUsage, err: errors.New(reason(err))}
	case code == codes.Unauthenticated:
		return &exit{status: statusUsage, err: fmt.Errorf("node at %s: %s; give it by --token-file FILE or --secure DIR", addr, reason(err))}
	case code == codes.Unimplemented:
		return &exit{status: statusUnreachable, err: fmt.Errorf("what listens at %s does not speak Noria's API: %s", addr, reason(err))}
	default:
		return &exit{status: statusFailed, err: fmt.Errorf("node at %s: %s", addr, reason(err))}
	}
}

// reason returns the message of err without the words that gRPC adds.
func reason(err error) string {
	s, ok := status.FromError(err)
	if !ok {
		return err.Error()
	}
	text := s.Message()
	if _, dialing, ok := strings.Cut(text, "Error while dialing: "); ok {
		text = strings.TrimSuffix(dialing, `"`)
	}
	return text + hint(text)
}

// spokenFirst is net/http's error for a server that sends data before it gets a request, as gRPC servers do.
const spokenFirst = "readLoopPeekFailLocked: %!w(<nil>)"

var errSpokenFirst = errors.New("it sends data before it gets a request")

// unasked returns the error for an admin port that could not be reached because of err.
func unasked(addr string, err error) error {
	if strings.HasSuffix(err.Error(), spokenFirst) {
		err = errSpokenFirst
	}
	return &exit{status: statusUnreachable, err: fmt.Errorf("node at %s: %w%s", addr, err, hint(err.Error()))}
}

// hint returns advice about the connection error text, or "" if there is none.
func hint(text string) string {
	switch {
	case strings.HasSuffix(text, "connection refused"):
		return "; is a node running there?"
	case strings.Contains(text, "looked like an HTTP/1.1 header"):
		return "; it speaks HTTP and not gRPC: is it a node's --grpc address?"
	case strings.Contains(text, "error reading server preface: "): // followed by "EOF", a reset, or a frame that is not HTTP/2
		return "; if it uses TLS, add --tls-ca FILE or --secure DIR"
	case text == "EOF":
		return "; if it is the gRPC port of a node with TLS, add --secure DIR"
	case strings.Contains(text, "malformed HTTP response"), text == errSpokenFirst.Error():
		return "; it does not speak HTTP: is it a node's --admin address?"
	case strings.Contains(text, "first record does not look like a TLS handshake"), strings.Contains(text, "server gave HTTP response to HTTPS client"):
		return "; it does not speak TLS"
	case strings.Contains(text, "certificate signed by unknown authority"):
		return "; the CA of --tls-ca or --secure is not the one of this node"
	}
	return ""
}

// report prints err, the result of a command, and returns the exit status. Errors of cobra are usage errors.
func (p *process) report(err error) int {
	if err == nil {
		return statusFine
	}
	var e *exit
	if !errors.As(err, &e) {
		e = &exit{status: statusUsage, err: err}
	}
	if e.err != nil { // err may join several errors
		fmt.Fprintf(p.stderr, "%s %s\n", p.paint(p.stderr).red("noria:"), err)
	}
	return e.status
}
