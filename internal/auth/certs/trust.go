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

// Names returns the names and addresses that the operator has chosen for a door's certificate. They may have
// wildcards. It does not include what the store's own authority adds by itself.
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

// Trust says how a client recognises a door that has TLS, also after its certificate was renewed: authority and names
// are those of api.ServerIdentity.
func (t *Set) Trust(ctx context.Context, section string) (authority []byte, names []string, err error) {
	if f := t.files(section); f != nil {
		chain, _ := f.get(nil)                         // it keeps the last good one
		if names = t.Names(section); len(names) == 0 { // its issuer may sign for anybody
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
