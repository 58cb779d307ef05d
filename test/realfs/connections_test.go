//go:build linux

package realfs

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// TestConnectionsLeaveDescriptors opens more connections than a server has descriptors.
func TestConnectionsLeaveDescriptors(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	const openFiles = 256
	s := newServer(t, "crowded", &disk{drive: tempDir(t)})
	s.startAfter("ulimit -n 256")
	dial := func(request string) (c net.Conn) {
		must(t, s.machine.Do(func() (err error) {
			c, err = net.Dial("tcp", strings.Trim(strings.TrimPrefix(s.URL("rest"), "http://"), "/"))
			return err
		}))
		t.Cleanup(func() { c.Close() })
		must(t, c.SetDeadline(time.Now().Add(harness.Timeout)))
		_, err := io.WriteString(c, request)
		must(t, err)
		return c
	}

	// Idle connections give way, long before their timeout.
	ended := make(chan error, openFiles)
	for range openFiles/4 + 1 {
		c := dial("GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		must(t, err)
		must(t, r.Body.Close())
		go func() {
			_, err := io.ReadAll(c)
			ended <- err
		}()
	}
	if n := strings.Count(s.Output(), "client connections have used up"); n != 1 {
		t.Fatalf("%d warnings in the log: %s", n, s.Output())
	}
	must(t, <-ended)

	// Others wait, while the drives and the socket work.
	for range openFiles {
		dial("GET /healthz")
	}
	must(t, s.addFile())
	s.checkAll()
	s.awaitHealth()
	if strings.Contains(s.Output(), "too many open files") {
		t.Errorf("the descriptors ran out: %s", s.Output())
	}
}
