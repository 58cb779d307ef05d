package provider_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

func TestSilentHTTP2ConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport := provider.NewTransport()
		transport.Proxy, transport.Protocols = nil, new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
		near, far := net.Pipe()
		defer far.Close()
		go io.Copy(io.Discard, far)
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		began := time.Now()
		_, err := (&http.Client{Transport: transport, Timeout: time.Hour}).Get("http://bucket.test/")
		if took := time.Since(began); err == nil || took < 30*time.Second || took >= time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
	})
}
