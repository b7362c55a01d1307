// Package grpcinterop_test runs grpc-go's interoperability cases through a gateway. It belongs to this
// module because the cases import packages that Noria does not need.
package grpcinterop_test

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/peer"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// startGateway returns the address of a gateway in front of grpc-go's test server.
func startGateway(t *testing.T) string {
	upstream, back := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	testpb.RegisterTestServiceServer(upstream, interop.NewTestServer())
	go upstream.Serve(back)
	t.Cleanup(upstream.Stop)

	node := must(cluster.New(cluster.Config{Name: "a", Transport: must(peer.New(peer.Config{Listen: "127.0.0.1:0"})), Gossip: "127.0.0.1:0"}))
	go node.Run(t.Context())
	<-node.Ready()

	text := "limits: {calls: {limit: 1000/s, key: client.ip}}\nroutes: {rpc: {limits: [calls], upstreams: 'h2c://" + back.Addr().String() + "'}}"
	g := must(gateway.New(gateway.Config{Policy: must(policy.Parse("noria.yaml", []byte(text), nil)), Limiter: node}))
	go g.Run(t.Context())
	server, front := gateway.NewServer(g, slog.Default()), must(net.Listen("tcp", "127.0.0.1:0"))
	go server.Serve(front)
	t.Cleanup(func() { _ = server.Close() })
	return front.Addr().String()
}

// A case that fails logs the cause and exits.
func TestInteropCases(t *testing.T) {
	conn := must(grpc.NewClient(startGateway(t), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for name, run := range map[string]func(context.Context, testpb.TestServiceClient, ...grpc.CallOption){
		"empty_unary":                 interop.DoEmptyUnaryCall,
		"large_unary":                 interop.DoLargeUnaryCall,
		"client_streaming":            interop.DoClientStreaming,
		"server_streaming":            interop.DoServerStreaming,
		"ping_pong":                   interop.DoPingPong,
		"empty_stream":                interop.DoEmptyStream,
		"timeout_on_sleeping_server":  interop.DoTimeoutOnSleepingServer,
		"cancel_after_begin":          interop.DoCancelAfterBegin,
		"cancel_after_first_response": interop.DoCancelAfterFirstResponse,
		"custom_metadata":             interop.DoCustomMetadata,
		"status_code_and_message":     interop.DoStatusCodeAndMessage,
		"special_status_message":      interop.DoSpecialStatusMessage,
	} {
		t.Run(name, func(*testing.T) { run(ctx, testpb.NewTestServiceClient(conn)) })
	}
	t.Run("unimplemented_method", func(*testing.T) { interop.DoUnimplementedMethod(ctx, conn) })
	t.Run("unimplemented_service", func(*testing.T) { interop.DoUnimplementedService(ctx, testpb.NewUnimplementedServiceClient(conn)) })
}
