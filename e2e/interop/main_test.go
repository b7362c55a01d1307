// Package interop tests real clusters with third-party software: LLM SDKs, Redis and Gubernator
// clients, and proxies.
package interop

import (
	"os"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
)

func TestMain(m *testing.M) {
	if os.Getenv("TEST_TIER") == "" { // the quick tier needs no binary
		os.Exit(m.Run())
	}
	os.Exit(harness.Main(m))
}
