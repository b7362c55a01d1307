package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// An eventWriter is used with net/http servers, even behind wrappers that pass all data on unchanged, such as that of the
// access log. If this test fails after a Go upgrade, events take more processor time but are still correct.
func TestEventWriterOfServer(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, own := newEventWriter(&statusRecorder{ResponseWriter: w}, r).(*eventWriter)
		_, other := newEventWriter(struct{ http.ResponseWriter }{w}, r).(*eventWriter)
		fmt.Fprint(w, own, other)
	}))
	server.Config.ConnContext = withConn
	server.Start()
	defer server.Close()
	res, err := server.Client().Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var got strings.Builder
	if err := res.Write(&got); err != nil || !strings.HasSuffix(got.String(), "true false") {
		t.Errorf("got %q and %v, want one for the recorder's writer and none for an unknown one", got.String(), err)
	}
}
