//go:build linux

// Sidecar stands in for a service mesh's proxy. Run it in a pod's network namespace only.
//
// As with Istio and Linkerd, TCP between nodes is redirected to a local proxy, which accepts first
// and connects afterward. UDP bypasses it, and the redirect rules outlive it.
package main

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const rules = `table ip mesh {
  chain outbound { type nat hook output priority -100; meta mark != 1 tcp dport { 7946, 7947 } redirect to :15001; }
  chain inbound { type nat hook prerouting priority -100; tcp dport { 7946, 7947 } redirect to :15001; }
}`

// dialer marks its connections, which exempts them from the redirect.
var dialer = net.Dialer{Timeout: 10 * time.Second, Control: func(_, _ string, raw syscall.RawConn) (err error) {
	controlErr := raw.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_MARK, 1) })
	return cmp.Or(controlErr, err)
}}

func main() {
	runtime.GOMAXPROCS(1) // all pods share one machine
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: 15001})
	if err != nil {
		log.Fatal(err)
	}
	if out, err := exec.Command("nft", rules).CombinedOutput(); err != nil {
		log.Fatalf("nft: %v: %s", err, out)
	}
	fmt.Println("ready")
	for {
		client, err := listener.AcceptTCP()
		if err != nil {
			log.Fatal(err)
		}
		go proxy(client)
	}
}

func proxy(client *net.TCPConn) {
	defer client.Close()
	target, err := originalDestination(client)
	if err != nil {
		return
	}
	conn, err := dialer.Dial("tcp4", target.String())
	if err != nil {
		return
	}
	defer conn.Close()
	server := conn.(*net.TCPConn)
	var responses sync.WaitGroup
	responses.Go(func() { forward(client, server) })
	forward(server, client)
	responses.Wait()
}

// forward copies until either end closes or fails, and passes that on as a close.
func forward(to, from *net.TCPConn) {
	_, _ = io.Copy(to, from)
	_ = to.CloseWrite()
}

// originalDestination returns the address that c was opened to, before the redirect.
func originalDestination(c *net.TCPConn) (netip.AddrPort, error) {
	const soOriginalDst = 80
	raw, err := c.SyscallConn()
	if err != nil {
		return netip.AddrPort{}, err
	}
	var option *syscall.IPv6Mreq // only a buffer, large enough for a sockaddr_in
	controlErr := raw.Control(func(fd uintptr) { option, err = syscall.GetsockoptIPv6Mreq(int(fd), syscall.SOL_IP, soOriginalDst) })
	if err := cmp.Or(controlErr, err); err != nil {
		return netip.AddrPort{}, err
	}
	sockaddr := option.Multiaddr
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(sockaddr[4:8])), binary.BigEndian.Uint16(sockaddr[2:4])), nil
}
