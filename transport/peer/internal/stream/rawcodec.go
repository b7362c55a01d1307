package stream

import (
	"slices"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// This file passes already encoded protobuf messages through gRPC.

// maxRetained is the largest receive buffer, in bytes, that is reused for a small message.
const maxRetained = 64 << 10

// maxBuffer is the largest send buffer, in bytes. The next size in gRPC's pool is 1 MiB, all of which
// the pool clears on each reuse.
const maxBuffer = 32 << 10

// Codec is a gRPC codec that treats a *[]byte as an encoded message. It hands all other types to
// the protobuf codec.
type Codec struct{}

// Name returns the name of the protobuf codec, which the other end may use.
func (Codec) Name() string { return proto.Name }

// Marshal copies the bytes of v, so the caller may reuse them as soon as SendMsg returns.
func (Codec) Marshal(v any) (mem.BufferSlice, error) {
	message, ok := v.(*[]byte)
	if !ok {
		return encoding.GetCodecV2(proto.Name).Marshal(v)
	}
	buffers := make(mem.BufferSlice, 0, len(*message)/maxBuffer+1)
	for chunk := range slices.Chunk(*message, maxBuffer) {
		buffers = append(buffers, mem.Copy(chunk, mem.DefaultBufferPool()))
	}
	return buffers, nil
}

// Unmarshal overwrites the bytes of v, and reuses their memory.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	message, ok := v.(*[]byte)
	if !ok {
		return encoding.GetCodecV2(proto.Name).Unmarshal(data, v)
	}
	size := data.Len()
	if size > cap(*message) || size <= maxRetained && cap(*message) > maxRetained {
		*message = make([]byte, size)
	}
	*message = (*message)[:size]
	data.CopyTo(*message)
	return nil
}
