// run.sh builds this file together with the embedded example.

package main

import (
	"log"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/transport/noria"
)

// With WITHOUT_NORIA, the service is its own release before adoption, and also a mock LLM provider.
func init() {
	if os.Getenv("WITHOUT_NORIA") != "" {
		http.Handle("/v1/", demo.New(demo.Config{}))
		http.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
		log.Fatal(http.ListenAndServe(":8080", nil))
	}
}

// verbose makes the node log at level Info, to explain failed steps.
func verbose(c noria.Config) noria.Config {
	c.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	return c
}

// crashing exits without Close if CRASHES is set, like a release with a wrong database password. By
// then the node has taken over its partitions, but the pod is not ready.
func crashing(fleet *noria.Fleet) *noria.Fleet {
	if os.Getenv("CRASHES") != "" {
		time.Sleep(2 * time.Second)
		log.Fatal("cannot connect to the database")
	}
	return fleet
}

// tiers has the limits that load.py expects, by the first letter of the API key.
var tiers = map[string]string{"q": "quota 1", "d": "quota 10000 per day"}

func tierOf(r *http.Request) string {
	key := r.Header.Get("X-Api-Key")
	return key[:min(len(key), 1)]
}
