package fieldtest

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestLostFieldsAreReported(t *testing.T) {
	type part struct {
		Kept time.Time
		Lost int `json:"-"`
	}
	type message struct {
		List      []part
		ByName    map[string]*part
		Constant  bool
		Callback  func() `json:"-"`
		Excused   part   `json:"-"`
		unexposed string
	}
	c := Codec[message]{
		Samples: func() []message { return []message{{unexposed: "a"}} },
		RoundTrip: func(m *message) (got message, _ error) {
			b, err := json.Marshal(m)
			if err == nil {
				err = json.Unmarshal(b, &got)
			}
			got.Constant = true
			return got, err
		},
		Local: map[string]string{"Excused": "a reason", "Removed": "a reason"},
	}
	var got []string
	for _, problem := range c.problems() {
		got = append(got, strings.Fields(problem)[0])
	}
	if diff := cmp.Diff([]string{"List.Lost", "ByName.Lost", "Constant", "Callback", "unexposed", "Removed"}, got); diff != "" {
		t.Errorf("reported fields (-want +got):\n%s", diff)
	}
}
