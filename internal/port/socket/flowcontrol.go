package socket

import "google.golang.org/grpc"

// This file has the HTTP/2 window sizes of gRPC servers and clients.
//
// The windows are static. Otherwise grpc-go estimates the bandwidth with a ping for each small call,
// which doubles the packets.

// The windows are in bytes. grpc-go widens a stream's while it reads a larger message.
const (
	streamWindow = 256 << 10
	connWindow   = 1 << 20
)

// GRPCServerOptions returns the options for grpc.NewServer.
func GRPCServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow)}
}

// GRPCDialOptions returns the options for grpc.NewClient.
func GRPCDialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connWindow)}
}
