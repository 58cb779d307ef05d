package member

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"testing"
)

type countedConn struct {
	net.Conn
	writes int
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.writes++
	return c.Conn.Write(p)
}

// TestGatheringClient: every write has arrived whole when it returns, in one write to the socket for each gatherBytes.
func TestGatheringClient(t *testing.T) {
	trusted := httptest.NewTLSServer(nil) // only for its certificate
	trusted.Close()
	near, far := net.Pipe()
	defer func() { _ = near.Close() }()
	raw := &countedConn{Conn: near}
	client := newGatheringClient(raw, &tls.Config{InsecureSkipVerify: true, DynamicRecordSizingDisabled: true})
	server := tls.Server(far, &tls.Config{Certificates: trusted.TLS.Certificates, SessionTicketsDisabled: true})
	errs := make(chan error)
	go func() { errs <- server.HandshakeContext(t.Context()) }()
	must(t, client.HandshakeContext(t.Context()))
	must(t, <-errs)
	for _, size := range []int{1, recordBytes, recordBytes + 1, gatherBytes, gatherBytes + 1, 1_000_000} {
		sent, got, before := make([]byte, size), make([]byte, size), raw.writes
		_, _ = rand.Read(sent)
		go func() { _, err := io.ReadFull(server, got); errs <- err }()
		n, err := client.Write(sent)
		must(t, err)
		must(t, <-errs)
		if writes := raw.writes - before; n != size || !bytes.Equal(got, sent) || writes != (size+gatherBytes-1)/gatherBytes {
			t.Errorf("%d of %d bytes in %d writes, intact: %v", n, size, writes, bytes.Equal(got, sent))
		}
	}
}
