package api

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/internal/grpctest"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// If the token of a StreamChecks stream is removed, the server answers the requests that it has read. It then ends the stream
// with UNAUTHENTICATED and reports that the rest was not decided on. An answer that is delayed for more than some seconds
// does not keep the stream open.
func TestStreamOfRemovedToken(t *testing.T) {
	for _, held := range []bool{false, true} {
		t.Run(fmt.Sprintf("held %v", held), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const stolen, other = "stolen-0123456789abcdef", "other-0123456789abcdef"
				path := filepath.Join(t.TempDir(), "tokens")
				write := func(text string) {
					if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				write("a " + stolen + "\nb " + other)
				tokens, err := bearer.New(path, nil)
				if err != nil {
					t.Fatal(err)
				}
				go func() { _ = tokens.Run(t.Context()) }()
				s := NewGRPC(newFake(t), Config{}, bearer.Guard{Tokens: tokens}.ServerOptions()...)
				conn := grpctest.Dial(t, s)
				stream, err := pb.NewNoriaClient(conn).StreamChecks(metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+stolen))
				if err != nil {
					t.Fatal(err)
				}
				checks := 1
				if held {
					checks = 2 // the answer to the second request is delayed by 20 seconds
				}
				for i := range checks {
					if err := stream.Send(&pb.StreamChecksRequest{Sequence: uint64(i + 1), Checks: []*pb.CheckRequest{{Key: "k", Limit: "3/m burst 1 queue 1"}}}); err != nil {
						t.Fatal(err)
					}
				}
				if m, err := stream.Recv(); err != nil || !m.GetDecision().GetAllowed() {
					t.Fatalf("the first answer is %v, %v", m, err)
				}
				began := time.Now()
				write("b " + other)
				_, err = stream.Recv()
				if took := time.Since(began); status.Code(err) != codes.Unauthenticated || took > 10*time.Second {
					t.Errorf("the stream ended with %v after %v, want UNAUTHENTICATED within 10s", err, took)
				}
				if undecided := len(stream.Trailer().Get(RestUndecided)) > 0; undecided == held {
					t.Errorf("the rest is said to be undecided: %v, with an answer held: %v", undecided, held)
				}
			})
		})
	}
}
