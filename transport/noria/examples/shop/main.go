// Command shop is a service with chi, gRPC and Connect, whose instances share their rate limits.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/noriahq/noria/transport/noria"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP, gRPC and Connect")
	name := flag.String("name", "", "the instance's unique name")
	gossip := flag.String("gossip", "", "the gossip address")
	join := flag.String("join", "127.0.0.1:7946", "the gossip addresses of other instances, separated by commas")
	flag.Parse()
	stopping, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c := noria.Config{Name: *name, Label: "shop", Listen: *gossip, Join: strings.Split(*join, ","), Secret: os.Getenv("NORIA_SECRET")}
	if err := run(stopping, *listen, c); err != nil {
		log.Fatal(err)
	}
}

func run(stopping context.Context, address string, c noria.Config) error {
	fleet, err := noria.Start(context.WithoutCancel(stopping), c)
	defer fleet.Close() //nolint:contextcheck // stopping has ended by then
	if errors.Is(err, noria.ErrStopped) {
		return err
	} else if err != nil {
		log.Print(err) // the node keeps joining
	}
	handler, err := newShop(chi.NewRouter(), fleet, newDatabase(), os.Getenv("SUPPORT_TOKEN"))
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	server := newServer(handler)
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	var stopErr error
	select {
	case err := <-failed:
		return err
	case <-fleet.Done():
		stopErr = fleet.Err()
	case <-stopping.Done():
	}
	draining, cancel := context.WithTimeout(context.WithoutCancel(stopping), 10*time.Second)
	defer cancel()
	return errors.Join(stopErr, server.Shutdown(draining))
}

// newServer also serves HTTP/2 without TLS, for gRPC.
func newServer(handler http.Handler) *http.Server {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return server
}
