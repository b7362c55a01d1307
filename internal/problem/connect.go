package problem

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"net/http"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/code"
)

// The Connect protocol is specified at https://connectrpc.com/docs/protocol.

type connectError struct {
	Code    string          `json:"code"`
	Message string          `json:"message"`
	Details []connectDetail `json:"details,omitempty"`
}

type connectDetail struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

// endOfStream is the flag of a stream's last envelope.
const endOfStream = 0x02

// isConnectUnary relies on the version that Connect's clients send. Without it, a unary call looks
// like any other request.
func isConnectUnary(r *http.Request) bool {
	return r.Header.Get("Connect-Protocol-Version") != "" ||
		r.Method == http.MethodGet && strings.Contains("&"+r.URL.RawQuery+"&", "&connect=v1&")
}

func connectErrorOf(p *Problem) connectError {
	s := GRPCStatus(p, p.Message()).Proto()
	e := connectError{Code: strings.ToLower(code.Code_name[s.GetCode()]), Message: s.GetMessage()}
	for _, d := range s.GetDetails() {
		e.Details = append(e.Details, connectDetail{string(d.MessageName()), base64.RawStdEncoding.EncodeToString(d.GetValue())})
	}
	return e
}

func writeConnectUnary(w http.ResponseWriter, p *Problem) {
	h := w.Header()
	p.SetHeaders(h)
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(connectErrorOf(p)) // an error means that the client is gone
}

func writeConnectStream(w http.ResponseWriter, r *http.Request, p *Problem) {
	end, _ := json.Marshal(map[string]connectError{"error": connectErrorOf(p)}) // strings always encode
	p.SetHeaders(w.Header())
	w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
	w.Header().Set("X-Content-Type-Options", "nosniff") // the client chose the type
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(append(binary.BigEndian.AppendUint32([]byte{endOfStream}, uint32(len(end))), end...))
}
