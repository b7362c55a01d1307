package keys

import (
	"context"
	"encoding/binary"

	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// proofField is the metadata field with a request's signature by a gossip key. Members without
// NeedsProof ignore it.
const proofField = "noria-keys-proof-bin"

func (s *Service) withProof(ctx context.Context, to ring.Member, r *peerpb.KeysRequest) context.Context {
	return metadata.AppendToOutgoingContext(ctx, proofField, string(s.config.Keyring.Sign(signedBytes(to, r))))
}

// isProven reports whether r was signed for this node with one of its keys.
func (s *Service) isProven(ctx context.Context, r *peerpb.KeysRequest) bool {
	proof := metadata.ValueFromIncomingContext(ctx, proofField)
	return len(proof) == 1 && s.config.Keyring.Verify(signedBytes(s.config.Self, r), []byte(proof[0]))
}

// signedBytes covers all fields of r, and its receiver.
func signedBytes(to ring.Member, r *peerpb.KeysRequest) []byte {
	text := binary.AppendUvarint([]byte("noria keys "), uint64(r.GetAction()))
	for _, part := range []string{string(to), r.GetRun(), string(r.GetKey()), r.GetId()} {
		text = binary.AppendUvarint(text, uint64(len(part)))
		text = append(text, part...)
	}
	return text
}
