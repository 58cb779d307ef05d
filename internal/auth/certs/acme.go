package certs

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
)

// openACME gets certificates by ACME (RFC 8555) when a client first asks for a name, and keeps them in dir.
// autocert renews them, with timers that run until the process ends.
func (s *source) openACME(dir string, log *slog.Logger) (err error) {
	c := &s.settings
	m := &autocert.Manager{
		Prompt: autocert.AcceptTOS, Email: c.Email, Cache: autocert.DirCache(dir),
		HostPolicy: autocert.HostWhitelist(c.Domains...), Client: &acme.Client{DirectoryURL: c.Directory},
	}
	for _, name := range c.Domains {
		s.served = append(s.served, servedCert{name: name, leaf: func() (*x509.Certificate, error) { return leafIn(filepath.Join(dir, name)) }})
	}
	first := c.Domains[0]
	s.config = m.TLSConfig()
	s.config.MinVersion = tls.VersionTLS12
	s.config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName == "" { // no SNI: the client dialed an IP address
			named := *hello
			named.ServerName = first
			hello = &named
		}
		return m.GetCertificate(hello)
	}
	if c.HTTP != "" {
		s.challenges, err = serveChallenges(c.HTTP, m.HTTPHandler(http.NotFoundHandler()), log)
	}
	return err
}

// challenges answers ACME HTTP-01 challenges.
type challenges struct {
	server *http.Server
	ended  chan struct{}
}

func serveChallenges(at string, handler http.Handler, log *slog.Logger) (*challenges, error) {
	l, err := net.Listen("tcp", at)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Busy, "listen on tls.http=%s: %w", at, err)
	}
	c := &challenges{ended: make(chan struct{})}
	c.server = &http.Server{
		Addr: l.Addr().String(), ReadHeaderTimeout: 30 * time.Second, ConnState: stream.TrackIdle,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if host, _, err := net.SplitHostPort(r.Host); err == nil {
				r.Host = host // autocert knows names without ports
			}
			handler.ServeHTTP(w, r)
		}),
	}
	go func() {
		defer close(c.ended)
		_ = c.server.Serve(stream.LimitClients(l, log)) // an unanswered challenge fails the handshake that asked for the certificate
	}()
	return c, nil
}

// close frees the port without waiting for challenges in progress, whose result would come too late anyway.
func (c *challenges) close() {
	_ = c.server.Close()
	<-c.ended
}
