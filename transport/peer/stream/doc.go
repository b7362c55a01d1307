// Package stream runs one bidirectional gRPC stream on a connection that the caller has opened and
// secured, and passes its messages as bytes. It is a thin layer over google.golang.org/grpc.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A client calls Open. The other end may be any gRPC server, or a caller of Accept. Each end must
// finish with Abort or End, which release the connection and its goroutines.
package stream
