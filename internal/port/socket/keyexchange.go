package socket

import "crypto/tls"

// PeerKeyExchanges returns a peer client's tls.Config.CurvePreferences.
//
// They are Go's defaults. Without an explicit list, a client also generates a P-384 key for servers
// that lack ML-KEM. No peer needs it, and it triples the cost of a ClientHello. Behind a service
// mesh, which accepts connections for dead pods, each reconnect attempt pays that during a failover.
func PeerKeyExchanges() []tls.CurveID {
	return []tls.CurveID{
		tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024,
		tls.CurveP384, tls.CurveP521, tls.X25519, tls.CurveP256,
	}
}
