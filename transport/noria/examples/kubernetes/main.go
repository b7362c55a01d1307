// Command orders is a service whose pods share their rate limits. deploy.yaml runs it in Kubernetes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/noria"
)

const (
	// leaveWait is how long keep-alive connections are served after SIGTERM. Each response closes
	// its connection.
	leaveWait = 250 * time.Millisecond

	// drainWait then bounds in-flight requests.
	drainWait = 10 * time.Second
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listener, err := net.Listen("tcp", ":8080")
	if err == nil {
		err = run(ctx, listener, config())
	}
	if err != nil {
		log.Fatal(err) // Kubernetes starts the container again
	}
}

// config returns the settings with which a pod finds the other pods.
func config() noria.Config {
	return noria.Config{
		Name:     os.Getenv("POD_NAME"),
		Join:     []string{"dns://orders-gossip:7946"},
		PeerPort: 7947, // a fixed port, for the NetworkPolicy

		// Pod addresses are reused, so give each service and namespace its own label, of at most 64 bytes.
		Label: fmt.Sprintf("%.64s", "orders."+os.Getenv("POD_NAMESPACE")),

		Secret:     os.Getenv("NORIA_SECRET"),
		SecretMode: os.Getenv("NORIA_SECRET_MODE"),
		Node: cluster.Config{
			FailureDomain: os.Getenv("HOST_NAME"),
			Zone:          os.Getenv("ZONE"),

			// A lost host's pods can stay in DNS, and count toward the quorum until they are
			// forgotten. The trade-off is that both sides of a longer network partition decide.
			ForgetAfter: 90 * time.Second,
		},
	}
}

// run serves requests on the given listener until the node fails or ctx ends. In the second case the node
// leaves, but still decides on the last requests until Close.
func run(ctx context.Context, listener net.Listener, c noria.Config) error {
	fleet, err := noria.Start(ctx, c)
	defer fleet.Close() //nolint:contextcheck // ctx has ended by then
	if errors.Is(err, noria.ErrStopped) {
		return err // stalls the rollout, while the old pods keep serving
	}
	if err != nil {
		log.Printf("rate limits apply per pod until it joins the others: %v", err)
	}
	orders, err := handler(fleet)
	if err != nil {
		return err
	}
	var leaving atomic.Bool
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if leaving.Load() {
			w.Header().Set("Connection", "close") // so that the client's next request goes to another pod
		}
		orders.ServeHTTP(w, r)
	})}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	var stopErr error
	select {
	case err := <-failed:
		return err
	case <-fleet.Done():
		stopErr = fleet.Err()
	case <-ctx.Done():
	}
	leaving.Store(true)
	time.Sleep(leaveWait)
	draining, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainWait)
	defer cancel()
	return errors.Join(stopErr, server.Shutdown(draining))
}

// handler returns the service. Callers without a key are limited by address, and /healthz has no limit.
func handler(fleet *noria.Fleet) (http.Handler, error) {
	address := noria.ByIP() // behind an Ingress, pass its pod network, or all clients share one address
	caller := noria.ByHashedHeader("X-Api-Key", address)
	limits, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{
		{Name: "address", Limit: "10000/h burst 1000", Key: address}, // stops a client that invents keys
		{Name: "caller", Limit: "1000/h burst 100", Key: caller},
	}})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.Handle("GET /orders/{id}", limits.HTTP(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "order", r.PathValue("id"))
	})))
	return mux, nil
}
