// Package conformance tests that every API, proxy and middleware treats a request alike.
//
// The tests are here because go mod tidy adds the test dependencies of each linked package to an
// application's go.sum, and these include Envoy, CEL and the tokenizer.
package conformance
