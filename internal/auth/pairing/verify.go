package pairing

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// HasTLS reports whether id describes a server that uses TLS.
func HasTLS(id *api.ServerIdentity) bool { return id.Authority != "" || len(id.Names) > 0 }

// ClientTLS returns a configuration that accepts only the server that id describes, at any host name or
// address. more holds optional PEM certificates that are trusted like the system's roots.
func ClientTLS(id *api.ServerIdentity, more []byte, host string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: serverName(id, host), NextProtos: []string{"http/1.1"},
		InsecureSkipVerify: true, // VerifyConnection takes its place, since the address may change
		VerifyConnection:   func(s tls.ConnectionState) error { return verify(id, more, s.PeerCertificates) },
	}
}

// serverName returns the name to send in SNI. A server that uses ACME has certificates only for its own names.
func serverName(id *api.ServerIdentity, host string) string {
	i := slices.IndexFunc(id.Names, func(n string) bool { return net.ParseIP(n) == nil && !strings.Contains(n, "*") })
	if i < 0 || slices.Contains(id.Names, host) {
		return host
	}
	return id.Names[i]
}

func verify(id *api.ServerIdentity, more []byte, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return fsapi.Errorf(fsapi.Unauthorized, "it shows no certificate")
	}
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	if len(id.Names) > 0 { // these CAs also sign for other servers, so the name must match
		if !slices.ContainsFunc(id.Names, func(n string) bool { return chain[0].VerifyHostname(n) == nil }) {
			return fsapi.Errorf(fsapi.Unauthorized, "its certificate is not for %s", strings.Join(id.Names, " or "))
		}
		if system, err := x509.SystemCertPool(); err == nil {
			o.Roots = system
		}
		o.Roots.AppendCertsFromPEM(slices.Concat(more, []byte("\n"+id.Authority)))
	} else if block, _ := pem.Decode([]byte(id.Authority)); block != nil {
		own, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fsapi.Errorf(fsapi.Unauthorized, "its certificate authority cannot be read: %w", err)
		}
		// The CA is pinned for this one server, so drop its name constraints: the server may have gained other
		// names.
		own.PermittedDNSDomains, own.PermittedIPRanges = nil, nil
		o.Roots.AddCert(own)
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err
}
