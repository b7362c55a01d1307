// Package manual has only tests. They compare the manual's reference pages with the built binary, and with the records
// in cmd/noria/testdata/surface. This rewrites the generated part of docs/reference/commands.md:
//
//	TEST_TIER=all go test ./e2e/manual -run CommandsPage -update
package manual
