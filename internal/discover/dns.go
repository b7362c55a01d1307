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

const maxConcurrentLookups = 8

// lookupHosts resolves name. An unknown name gets a distinct error, because nodes may be starting.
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

// lookupServices resolves the targets of name's SRV records.
func (f *Finder) lookupServices(ctx context.Context, name string) ([]string, error) {
	_, records, err := f.resolver.LookupSRV(ctx, "", "", name)
	if isNotFound(err) {
		return nil, errors.New("the name has no SRV records yet")
	}
	if err != nil && len(records) == 0 {
		return nil, lookupError(err)
	}
	records = records[:min(len(records), MaxAddrs)]
	found, errs := make([][]string, len(records)), make([]error, len(records))
	var tasks sync.WaitGroup
	semaphore := make(chan struct{}, maxConcurrentLookups)
	for i, r := range records {
		semaphore <- struct{}{}
		tasks.Go(func() {
			found[i], errs[i] = f.lookupHosts(ctx, strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))
			<-semaphore
		})
	}
	tasks.Wait()
	var addrs []string
	for _, some := range found {
		addrs = appendNew(addrs, some)
	}
	if len(addrs) > 0 || len(records) == 0 {
		return addrs, nil // ignore unresolved targets, such as terminated pods
	}
	return nil, fmt.Errorf("none of the %d hosts in its records has an address: %w", len(records), errs[0])
}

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
