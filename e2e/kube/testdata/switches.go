// run.sh builds this file together with the embedded example.

package main

import (
	"log"
	"log/slog"
	"net/http"
	"os"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/demo"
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

// limitOf returns the limit that load.py expects for the caller.
func limitOf(r *http.Request, rate bucket.Limit) bucket.Limit {
	switch key := r.Header.Get("X-Api-Key"); {
	case strings.HasPrefix(key, "q"):
		return bucket.MustParseLimit("quota 1")
	case strings.HasPrefix(key, "d"):
		return bucket.MustParseLimit("quota 10000 per day")
	}
	return rate
}
