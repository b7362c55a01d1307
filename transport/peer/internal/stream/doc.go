// Package stream runs one bidirectional gRPC stream on a connection that the caller has opened and
// secured, and passes its messages as bytes. It is a thin layer over google.golang.org/grpc.
//
// A client calls Open, and the other end may be any gRPC server. Finish with Abort, which releases
// the connection and its goroutines.
package stream
