package cluster

import (
	"encoding/json"
	"testing"

	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/protocol"
)

func throughJSON[T any](m *T) (got T, _ error) {
	body, err := json.Marshal(m)
	if err == nil {
		err = json.Unmarshal(body, &got)
	}
	return got, err
}

func TestEveryReportFieldIsEncoded(t *testing.T) {
	fieldtest.Codec[reportRequest]{RoundTrip: throughJSON[reportRequest]}.Check(t)
	fieldtest.Codec[Report]{RoundTrip: throughJSON[Report]}.Check(t)
	fieldtest.Codec[lookupResponse]{RoundTrip: throughJSON[lookupResponse], Local: map[string]string{
		"Result.Node":          "the requester knows whom it asked",
		"Result.Refusals.Node": "the requester knows whom it asked",
		"Result.Err":           "the requester's own error",
		"Result.Listed":        "the requester assembles it from the pages",
	}}.Check(t)
}

func TestReportSkipsUnknownField(t *testing.T) {
	n, end := stateNode(t, t.TempDir(), testWallTime)
	defer end()
	req := &protocol.Request{Op: protocol.OpReport, Body: []byte(`{"later": {"field": 1}}`)}
	n.onReport(req)
	var r Report
	if err := json.Unmarshal(req.Response.Body, &r); err != nil || r.Node != n.self.name {
		t.Errorf("the response is %+v (%v), want a report", req.Response, err)
	}
}
