package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/presence"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// block blocks r's key for count times unit. field is the name of count in the request.
func block(ctx context.Context, l capability.Limiter, r bucket.Request, field string, count int64, unit time.Duration) error {
	if most := int64(bucket.MaxBan / unit); count < 1 || count > most {
		return fmt.Errorf("%w: %s is %d; expected 1 to %d. To lift a block, reset the key", failure.ErrRequest, field, count, most)
	}
	return l.Block(ctx, r, time.Duration(count)*unit)
}

func (h *handler) serveBlock(w http.ResponseWriter, r *http.Request, k *buffers) error {
	d := h.decoderOf(k)
	c, ms, err := d.readBlock()
	if err != nil {
		return err
	}
	if err := block(presence.OfHTTP(r), h.limiter, c.req, "duration_ms", ms, time.Millisecond); err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, []byte("{\"blocked\":true}\n"))
	return nil
}

func (d *decoder) readBlock() (c check, ms int64, err error) {
	err = d.readObject("the body", func(name []byte) (err error) {
		switch string(name) {
		case "key", "limit", "durability":
			return d.checkField(&c, name)
		case "duration_ms":
			if err = d.markSeen(hasDuration, "duration_ms"); err == nil {
				ms, err = d.readInteger("duration_ms")
			}
			return err
		}
		return unknownField(d.in, string(name), []string{"key", "limit", "duration_ms", "durability"})
	})
	if err == nil {
		err = d.checkEnd()
	}
	if err == nil {
		err = d.complete(&c)
	}
	if err == nil && d.seen&hasDuration == 0 {
		err = fmt.Errorf("%w: duration_ms is missing; expected the length of the block in milliseconds", failure.ErrRequest)
	}
	return c, ms, err
}

// A bansService implements the gRPC service noria.v1.Bans.
type bansService struct {
	pb.UnimplementedBansServer
	checks *service
}

// Block implements pb.BansServer.
func (b bansService) Block(ctx context.Context, m *pb.BlockRequest) (*pb.BlockResponse, error) {
	c, err := b.checks.limits.readCheck(single, &pb.CheckRequest{
		Key: m.GetKey(), Limit: m.GetLimit(), LimitSpec: m.GetLimitSpec(), Durability: m.GetDurability(), Cost: new(int64),
	})
	if err == nil {
		err = block(presence.OfGRPC(ctx), b.checks.limiter, c.req, "duration_ns", m.GetDurationNs(), time.Nanosecond)
	}
	if err != nil {
		return nil, b.checks.convertError(ctx, err)
	}
	return &pb.BlockResponse{}, nil
}
