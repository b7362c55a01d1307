// Package peerpb has the messages that the nodes of a cluster send to each other: peer.proto and the code generated
// from it.
//
// This package is part of Noria's engine. Applications do not need it.
//
// Package peer encodes and decodes the frames of a Talk by hand. The generated code takes three times as long and
// allocates eleven objects for each check, which costs more than everything else about a check on the wire. Both
// produce the same bytes, and the tests of package peer compare them.
package peerpb
