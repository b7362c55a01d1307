// Package stream runs one bidirectional gRPC stream on a connection that the caller has opened and
// secured, and passes its messages as bytes. It is a thin layer over google.golang.org/grpc.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A client calls Open, and the other end may be any gRPC server. Finish with Abort, which releases
// the connection and its goroutines.
package stream
