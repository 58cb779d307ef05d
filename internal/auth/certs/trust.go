package certs

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"slices"
)

// files returns the certificate that a door reads from files; nil if it has another kind, or none.
func (t *Set) files(section string) *certificate {
	t.mu.Lock()
	defer t.mu.Unlock()
	if own, ok := t.doors[section]; ok {
		return own.files
	}
	if t.source != nil && len(t.source.served) > 0 {
		return t.source.served[0].files
	}
	return nil
}

// Names returns the names and addresses that the operator has chosen for a door's certificate, which may
// contain wildcards. It omits the names that the store's own authority adds automatically.
func (t *Set) Names(section string) []string {
	if f := t.files(section); f != nil {
		leaf, err := leafOf(f.get(nil))
		if err != nil {
			return nil
		}
		return namesOf(leaf)
	}
	switch c := t.o.Config(); c.Mode {
	case "own":
		return c.Names
	case "acme":
		return c.Domains
	}
	return nil
}

func namesOf(leaf *x509.Certificate) []string {
	names := slices.Clone(leaf.DNSNames)
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// Trust returns the CA certificate and names with which a client can verify a TLS door, even after its
// certificate has been renewed. See api.ServerIdentity for their meaning.
func (t *Set) Trust(ctx context.Context, section string) (authority []byte, names []string, err error) {
	if f := t.files(section); f != nil {
		chain, _ := f.get(nil)                         // never fails: it falls back to the last good pair
		if names = t.Names(section); len(names) == 0 { // pin the leaf, since its CA may also sign for other servers
			return certificatePEM(chain.Certificate[0]), nil, nil
		}
		return certificatePEM(chain.Certificate[len(chain.Certificate)-1]), names, nil
	}
	if t.o.Config().Mode != "own" {
		return nil, t.Names(section), nil
	}
	a, err := t.openAuthority(ctx)
	if err != nil {
		return nil, nil, err
	}
	return a.PEM(), nil, nil
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
