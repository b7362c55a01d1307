package redis_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/redis"
)

// Unfinished large commands share 64 MiB, do not block small ones, and release their memory.
func TestLargeCommandsShareMemory(t *testing.T) {
	testtier.Slow(t)
	large := strings.Repeat("x", 1000<<10)
	for name, tt := range map[string]struct {
		unfinished string
		end        func(c *client)
	}{
		"half a command, closed":    {encode("ECHO", large)[:len(large)], func(c *client) { c.conn.Close() }},
		"half a command, finished":  {encode("ECHO", large)[:len(large)], func(c *client) { c.write(encode("ECHO", large)[len(large):]) }},
		"half a command, timed out": {encode("ECHO", large)[:len(large)], func(*client) { time.Sleep(20 * time.Second) }},
		"half a command, broken":    {encode("ECHO", large)[:len(large)], func(c *client) { _, _ = io.WriteString(c.conn, large) }},
		"MULTI, QUIT": {
			"MULTI\r\n" + strings.Repeat(encode("ECHO", large[:10_000]), 100), func(c *client) { c.write("QUIT\r\n") },
		},
		"MULTI, closed": {
			"MULTI\r\n" + strings.Repeat(encode("ECHO", large[:10_000]), 100), func(c *client) { c.conn.Close() },
		},
		"MULTI, EXEC": {
			"MULTI\r\n" + strings.Repeat(encode("ECHO", large[:10_000]), 100), func(c *client) { c.write("EXEC\r\n") },
		},
		"MULTI, DISCARD": {
			"MULTI\r\n" + strings.Repeat(encode("ECHO", large[:10_000]), 100), func(c *client) { c.write("DISCARD\r\n") },
		},
		"MULTI, RESET": {
			"MULTI\r\n" + strings.Repeat(encode("ECHO", large[:10_000]), 100), func(c *client) { c.write("RESET\r\n") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				connect := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})
				for range 2 { // the second time there is as much room as the first
					held := fillBudget(connect, tt.unfinished)
					if len(held) < 60 || len(held) > 68 {
						t.Errorf("%d clients may each send a megabyte, want about 64", len(held))
					}
					if got := connect().do("ECHO", large[:10_000]); got != large[:10_000] {
						t.Errorf("a command of 10 kB returned %.80v", got)
					}
					for _, c := range held {
						tt.end(c)
					}
					synctest.Wait()
				}
				if got := connect().do("ECHO", large); got != large {
					t.Errorf("a large command returned %.80v", got)
				}
			})
		})
	}
}

// fillBudget connects up to 100 clients that send text, until one is rejected. It returns the others.
func fillBudget(connect func() *client, text string) (held []*client) {
	for len(held) < 100 {
		c, refused := connect(), make(chan struct{})
		go func() {
			for line, err := "", error(nil); err == nil; line, err = c.from.ReadString('\n') {
				if strings.HasPrefix(line, "-ERR too many clients are sending large commands") {
					close(refused)
					break
				}
			}
			_, _ = io.Copy(io.Discard, c.from)
		}()
		_, _ = io.WriteString(c.conn, text) // it fails if the server has closed the connection
		synctest.Wait()
		select {
		case <-refused:
			c.conn.Close()
			return held
		default:
			held = append(held, c)
		}
	}
	return held
}

// Empty words count as memory after MULTI too.
func TestQueueOfEmptyWords(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := serve(t, clustertest.Start(t, "a").Node("a"), redis.Config{})()
		got := c.do("MULTI")
		for range 20 {
			got = c.do("DEL", make([]string, 4000)...)
		}
		if !strings.Contains(fmt.Sprint(got), "too many commands after MULTI") {
			t.Errorf("80,000 words after MULTI returned %v, want an error", got)
		}
	})
}
