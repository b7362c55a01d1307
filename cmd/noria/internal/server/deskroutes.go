package server

import (
	"net/http"
	"net/url"

	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/door"
)

// whoami returns the rights of r.
func (s *Server) whoami(r *http.Request, _ url.Values) (adminapi.WhoamiAnswer, error) {
	k := &s.Locks.Admin
	return adminapi.WhoamiAnswer{Name: door.Who(r), Reads: k.SeesKeys(r), Changes: k.MayChange(r), WhyNot: k.WhyNot(r)}, nil
}
