package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
)

// lookupsAtOnce is the number of targets of a service that are looked up at the same time.
const lookupsAtOnce = 8

// lookupHosts returns the addresses of a name, each with port. If the name is unknown, the error says so, because the nodes may
// be about to start.
func (f *Finder) lookupHosts(ctx context.Context, name, port string) ([]string, error) {
	ips, err := f.resolver.LookupNetIP(ctx, "ip", name)
	if isNotFound(err) {
		return nil, errors.New("the name has no addresses yet")
	}
	if err != nil {
		return nil, lookupError(err)
	}
	var addrs []string
	for _, ip := range ips {
		addrs = appendNew(addrs, []string{net.JoinHostPort(ip.Unmap().String(), port)})
	}
	return addrs, nil
}

// lookupServices returns the addresses of the targets of a name's SRV records. It ignores targets without an address if
// others have one.
func (f *Finder) lookupServices(ctx context.Context, name string) ([]string, error) {
	_, records, err := f.resolver.LookupSRV(ctx, "", "", name)
	if isNotFound(err) {
		return nil, errors.New("the name has no SRV records yet")
	}
	if err != nil && len(records) == 0 {
		return nil, lookupError(err)
	}
	records = records[:min(len(records), Most)]
	found, errs := make([][]string, len(records)), make([]error, len(records))
	var tasks sync.WaitGroup
	turns := make(chan struct{}, lookupsAtOnce)
	for i, r := range records {
		turns <- struct{}{}
		tasks.Go(func() {
			found[i], errs[i] = f.lookupHosts(ctx, strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))
			<-turns
		})
	}
	tasks.Wait()
	var addrs []string
	for _, some := range found {
		addrs = appendNew(addrs, some)
	}
	if len(addrs) > 0 || len(records) == 0 {
		return addrs, nil // targets without an address are ignored, such as pods that have just ended
	}
	return nil, fmt.Errorf("none of the %d hosts in its records has an address: %w", len(records), errs[0])
}

// isNotFound reports whether err means that DNS has no such name, or no such records for it.
func isNotFound(err error) bool {
	var e *net.DNSError
	return errors.As(err, &e) && e.IsNotFound
}

// lookupError returns err without the name, which the caller adds.
func lookupError(err error) error {
	var e *net.DNSError
	switch {
	case !errors.As(err, &e):
		return err
	case e.IsTimeout:
		return errors.New("DNS lookup timed out")
	}
	return errors.New("DNS error: " + e.Err)
}
