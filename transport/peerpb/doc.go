// Package peerpb has the node-to-node messages, generated from peer.proto.
//
// Package peer encodes the frames of the Talk stream by hand, because the generated code is three
// times slower and allocates eleven objects per check, dominating its wire cost. Its tests verify
// that both produce the same bytes.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package peerpb
