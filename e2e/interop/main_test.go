// Package interop tests a fleet of real processes with other people's software: SDKs of model providers, client libraries of
// Redis and Gubernator, and proxies.
package interop

import (
	"os"
	"testing"

	"github.com/noriahq/noria/e2e/harness"
)

func TestMain(m *testing.M) {
	if os.Getenv("TEST_TIER") == "" { // the quick tier needs no binary
		os.Exit(m.Run())
	}
	os.Exit(harness.Main(m))
}
