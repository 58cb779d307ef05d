package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A store has one authority of its own. The leader makes it and keeps it in the metadata; every node that
// serves clients signs a certificate for its own names with it.

// authoritySetting is the record with the backup of the store's own authority. As part of the
// metadata it comes back with every recovery.
const authoritySetting = "tls.authority"

// openAuthority returns the store's own authority, whose certificate for this server has the current tls.names.
func (t *Set) openAuthority(ctx context.Context) (a *authority.Authority, err error) {
	var pair []byte
	if t.o.Leader != nil {
		if pair, err = t.o.Leader(ctx); err != nil {
			return nil, err
		}
	}
	t.authorityMu.Lock()
	defer t.authorityMu.Unlock()
	names := t.o.Config().Names
	if t.authority != nil && slices.Equal(names, t.names) && bytes.Equal(pair, t.pair) {
		return t.authority, nil
	}
	o := authority.Options{
		FS: t.o.FS, Dir: t.o.AuthorityDir, Clock: t.o.Clock, Pair: pair, Shared: t.o.Voters, Configured: names,
		Host: func() []string { return append(authority.Host(names), authority.WithLocal(t.o.Hosts())...) },
	}
	if t.o.Leader != nil {
		a, err = authority.Open(o)
	} else {
		a, err = t.openStored(ctx, o)
	}
	if err == nil {
		t.authority, t.names, t.pair = a, names, pair
	}
	return a, err
}

// openStored opens the authority of the open store, and keeps its backup current.
func (t *Set) openStored(ctx context.Context, o authority.Options) (*authority.Authority, error) {
	saved, err := t.o.Meta.Setting(ctx, authoritySetting)
	if errors.Is(err, fsapi.NotExist) {
		saved = nil
	} else if err != nil {
		return nil, err
	}
	o.Backup, o.Key = saved, t.o.Keys.StoreKey()
	a, err := authority.Open(o)
	if err != nil || t.o.ReadOnly {
		return a, err
	}
	backup, err := a.Backup()
	if err == nil && !bytes.Equal(backup, saved) {
		err = t.o.Meta.PutSetting(context.WithoutCancel(ctx), authoritySetting, backup)
	}
	if err != nil && t.o.Voters { // clients must not come to trust an authority that the next leader lacks
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "store the certificate authority")
	}
	if err != nil { // a store that takes no changes must still start
		t.o.Log.Warn("the certificate authority is not backed up in the metadata; the next start tries again", "err", err)
	}
	return a, nil
}

// opened returns the authority if it has been needed, else nil.
func (t *Set) opened() *authority.Authority {
	t.authorityMu.Lock()
	defer t.authorityMu.Unlock()
	return t.authority
}

// ownCertificate implements tls.Config.GetCertificate with the store's own authority.
func (t *Set) ownCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	a, err := t.openAuthority(hello.Context())
	if err != nil {
		return nil, err
	}
	return a.Certificate(hello)
}

func (t *Set) ownLeaf() (*x509.Certificate, error) {
	a := t.opened()
	if a == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "no client has asked for a certificate yet")
	}
	return leafOf(a.Certificate(nil))
}

// forNode returns the authority for another node that has tls.mode = "own", whatever the mode of this one.
func (t *Set) forNode(ctx context.Context) (*authority.Authority, error) {
	a, err := t.openAuthority(ctx)
	t.authorityMu.Lock()
	defer t.authorityMu.Unlock()
	if err == nil && t.o.Config().Mode == "off" && !t.warned {
		t.warned = true
		t.o.Log.Warn("another node has tls.mode = own and this one has no TLS: only that node's clients get HTTPS. "+
			"'strake config set tls.mode=own' sets it for all nodes", "authority", a.Path(), "sha256", a.FileFingerprint())
	}
	return a, err
}

// OwnTLS serves the forwarded clients of a node with tls.mode = "own", whatever this server's mode.
func (t *Set) OwnTLS(ctx context.Context) (*tls.Config, error) {
	_, err := t.forNode(ctx)
	return serverConfig(t.ownCertificate), err
}

// AuthorityPair returns the certificate and the secret key of the store's own authority, for Options.Leader of
// a node that is trusted with the store's keys. It makes the authority if there is none.
func (t *Set) AuthorityPair(ctx context.Context) ([]byte, error) {
	a, err := t.forNode(ctx)
	if err != nil {
		return nil, err
	}
	return a.Pair()
}

// Announce prints the store's own certificate authority, if the doors use it.
func (t *Set) Announce(p *banner.Printer) {
	a := t.opened()
	if a == nil || t.o.Leader != nil || t.o.Config().Mode != "own" {
		return
	}
	p.Line("tls     clients trust %s, with the SHA-256 fingerprint %s", a.Path(), a.FileFingerprint())
	if later := a.Later(); len(later) > 0 {
		p.Line("        clients that use %s need /v1/ca.pem instead, with the fingerprint %s", strings.Join(later, " or "), a.Fingerprint())
	}
	switch a.Origin() {
	case authority.Created:
		p.Line("        this certificate authority is new: give the file to every client, also to those that trusted an earlier one")
	case authority.Restored:
		p.Line("        this certificate authority was restored from the metadata: clients need no change")
	}
}

// AuthorityPEM writes the certificate of the store's own authority: fsapi.NotExist if there is none.
func (t *Set) AuthorityPEM(ctx context.Context, _ api.Empty, w io.Writer) (err error) {
	a := t.opened()
	if t.o.Config().Mode == "own" {
		if a, err = t.openAuthority(ctx); err != nil {
			return err
		}
	}
	if a == nil {
		return fsapi.Errorf(fsapi.NotExist, "this server has no certificate authority of its own (tls.mode)")
	}
	_, err = w.Write(a.PEM())
	return err
}
