package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/core/textfile"
)

// servedCert is a certificate that a door presents to clients.
type servedCert struct {
	name  string // its configuration section, or its domain
	leaf  func() (*x509.Certificate, error)
	files *certificate // nil: it does not come from files
}

// served describes a certificate in files.
func (t *certificate) served() servedCert {
	return servedCert{name: t.door, leaf: func() (*x509.Certificate, error) { return leafOf(t.get(nil)) }, files: t}
}

// leafOf returns the leaf of a chain.
func leafOf(c *tls.Certificate, err error) (*x509.Certificate, error) {
	if err != nil {
		return nil, err
	}
	if c.Leaf != nil {
		return c.Leaf, nil
	}
	return x509.ParseCertificate(c.Certificate[0])
}

// leafIn returns the first certificate in a PEM file, which may begin with a key.
func leafIn(path string) (*x509.Certificate, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	for b, rest := pem.Decode(textfile.Decode(text)); b != nil; b, rest = pem.Decode(rest) {
		if b.Type == "CERTIFICATE" {
			return x509.ParseCertificate(b.Bytes)
		}
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "%s holds no certificate", filepath.Base(path))
}

// Served returns the current certificates by name. One that cannot be read, or was not issued yet, is left
// out.
func (t *Set) Served() map[string]*x509.Certificate {
	out := map[string]*x509.Certificate{}
	t.mu.Lock()
	list := slices.Collect(maps.Values(t.doors))
	if t.source != nil {
		list = append(list, t.source.served...)
	}
	t.mu.Unlock()
	for _, c := range list {
		if leaf, err := c.leaf(); err == nil {
			out[c.name] = leaf
		}
	}
	return out
}

// Samples returns the metrics of the certificates from Set.Served.
func Samples(served map[string]*x509.Certificate) (list []telemetry.Sample) {
	for name, c := range served {
		list = append(list,
			telemetry.Gauge("certificate_start_timestamp_seconds", "When a certificate that the server presents became valid.",
				telemetry.UnixSeconds(c.NotBefore), "certificate", name),
			telemetry.Gauge("certificate_end_timestamp_seconds", "When it ends.", telemetry.UnixSeconds(c.NotAfter), "certificate", name))
	}
	return list
}

// A certificate is usually renewed when a third of its lifetime, or a month, is left. The warning starts only
// after that renewal is overdue: EndsSoon before the expiry.
const (
	EndsSoon      = 14 * 24 * time.Hour
	endsSoonShare = 7 // or this fraction of the lifetime, if that is less
)

// Problems reports the certificates from Set.Served that expire soon, or have expired.
func Problems(served map[string]*x509.Certificate, now time.Time) (out []problem.Problem) {
	for name, c := range served {
		left := c.NotAfter.Sub(now)
		if left > min(EndsSoon, c.NotAfter.Sub(c.NotBefore)/endsSoonShare) {
			continue
		}
		p := problem.New("certificate_ends", problem.Warning, name, "the certificate of %s ends on %s", name, c.NotAfter.Format("2006-01-02 15:04 MST"))
		if left <= 0 {
			p = problem.New("certificate_ends", problem.Critical, name, "the certificate of %s ended on %s: clients refuse it",
				name, c.NotAfter.Format("2006-01-02 15:04 MST"))
		}
		out = append(out, p.WithAdvice("Renew it. Strake reads changed files by itself. docs/guides/outside.md says who renews which."))
	}
	return out
}
