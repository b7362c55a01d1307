// Package interop tests a fleet of real processes with other people's software: SDKs of model providers, client libraries of
// Redis and Gubernator, and proxies.
package interop

import (
	"os"
	"testing"

	"github.com/noriahq/noria/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
