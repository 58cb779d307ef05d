package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Options configure a Set.
type Options struct {
	Config       func() *config.TLS // returns the current [tls] section
	FS           osfs.FS
	AuthorityDir string // of the store's own certificate authority
	ACMEDir      string
	Meta         *meta.Store // keeps a backup of the authority
	Keys         *keyring.Keyring
	ReadOnly     bool            // the metadata takes no changes
	Voters       bool            // other nodes can become leader, and must use the same authority
	Hosts        func() []string // names and addresses of the cluster's nodes
	Clock        clock.Clock
	Log          *slog.Logger

	// Leader is set on a node that does not have the store open, in place of FS, the directories, Meta and
	// Keys. It returns the result of Set.AuthorityPair on the leader. It is called for each handshake, and
	// should remember its answer.
	Leader func(context.Context) ([]byte, error)
}

// Set holds the certificates of a server's doors: the one that [tls] configures for all of them, and
// those of single doors. It follows changes of [tls]; a door must be opened again only for another mode.
// Safe for concurrent use.
type Set struct {
	o Options

	mu      sync.Mutex
	source  *source               // nil: [tls] could never be loaded; guarded by mu
	doors   map[string]servedCert // the certificates of single doors, by section; guarded by mu
	missing map[string]certFiles  // the doors whose own certificate could not be loaded yet; guarded by mu

	authorityMu sync.Mutex           // taken after mu
	authority   *authority.Authority // nil: not needed so far; guarded by authorityMu
	names       []string             // tls.names when it was opened; guarded by authorityMu
	pair        []byte               // from Options.Leader; guarded by authorityMu
	warned      bool                 // forNode has logged its warning; guarded by authorityMu
}

// source provides the certificates for one version of the [tls] section.
type source struct {
	settings   config.TLS
	config     *tls.Config // nil: no TLS
	served     []servedCert
	challenges *challenges // nil: none are answered
}

// certFiles names the files of a door's certificate. loaded is set once they could be read.
type certFiles struct {
	cert, key string
	loaded    *atomic.Pointer[certificate]
}

// New returns a Set that has loaded nothing yet.
func New(o Options) *Set {
	return &Set{o: o, doors: map[string]servedCert{}, missing: map[string]certFiles{}}
}

// Load loads the certificate that [tls] configures now, if any, and those that ForDoor could not. After an error, open
// doors keep the one before.
func (t *Set) Load(ctx context.Context) error {
	_, err := t.current(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, section := range slices.Sorted(maps.Keys(t.missing)) {
		err = errors.Join(err, t.loadDoorLocked(section, t.missing[section]))
	}
	return err
}

// loadDoorLocked loads the certificate of one door. REQUIRES mu.
func (t *Set) loadDoorLocked(section string, f certFiles) error {
	cert, err := newCertificate(section, f.cert, f.key, t.o.Clock, t.o.Log)
	if err != nil {
		return err
	}
	f.loaded.Store(cert)
	t.doors[section] = cert.served()
	delete(t.missing, section)
	return nil
}

// current returns the source for [tls] as it is now, or an error with the last good source, which may be nil.
func (t *Set) current(ctx context.Context) (*source, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.o.Config()
	if t.source != nil && reflect.DeepEqual(&t.source.settings, c) {
		return t.source, nil
	}
	if t.source != nil && t.source.challenges != nil { // the next source may need its port
		t.source.challenges.close()
		t.source.challenges, t.source.settings = nil, config.TLS{}
	}
	s, err := t.open(ctx, c)
	if err == nil {
		t.source = s
	}
	return t.source, err
}

func (t *Set) open(ctx context.Context, c *config.TLS) (*source, error) {
	s := &source{settings: *c}
	switch c.Mode {
	case "own":
		s.config = serverConfig(t.ownCertificate)
		s.served = []servedCert{{name: "tls", leaf: t.ownLeaf}}
		if t.o.Leader == nil { // other nodes wait for the first handshake, since the leader may not be up yet
			_, err := t.openAuthority(ctx)
			return s, err
		}
	case "files":
		cert, err := newCertificate("tls", c.Cert, c.Key, t.o.Clock, t.o.Log)
		if err != nil {
			return nil, err
		}
		s.config = serverConfig(cert.get)
		s.served = []servedCert{cert.served()}
	case "acme":
		if t.o.Leader != nil { // an authority's challenge may come to any node, and only the one that asked can answer
			return nil, fsapi.Errorf(fsapi.NotSupported, "with tls.mode = acme only the leader has the certificates")
		}
		return s, s.openACME(t.o.ACMEDir, t.o.Log)
	}
	return s, nil
}

func serverConfig(get func(*tls.ClientHelloInfo) (*tls.Certificate, error)) *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: get}
}

// certificate implements tls.Config.GetCertificate for [tls].
func (t *Set) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	s, err := t.current(hello.Context()) // the last good source serves despite an error, which Load reports
	if s == nil || s.config == nil {
		return nil, cmp.Or(err, fsapi.Errorf(fsapi.Closed, "tls.mode is off now"))
	}
	return s.config.GetCertificate(hello)
}

// Shutdown stops answering ACME challenges.
func (t *Set) Shutdown(context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.source != nil && t.source.challenges != nil {
		t.source.challenges.close()
		t.source.challenges = nil
	}
	return nil
}

// ForDoor returns a door's TLS configuration, which the door owns: with the files that its section names, or
// else as [tls] says; nil means no TLS.
//
// With Options.Voters, a bad file is no error here: the door must serve the requests that other nodes pass on. Its own
// handshakes fail until Load succeeds.
func (t *Set) ForDoor(section, certFile, keyFile string) (*tls.Config, error) {
	t.Forget(section)
	if certFile != "" {
		f := certFiles{certFile, keyFile, new(atomic.Pointer[certificate])}
		t.mu.Lock()
		defer t.mu.Unlock()
		err := t.loadDoorLocked(section, f)
		if err != nil && !t.o.Voters {
			return nil, err
		} else if err != nil {
			t.missing[section] = f
		}
		return serverConfig(func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if cert := f.loaded.Load(); cert != nil {
				return cert.get(hello)
			}
			return nil, err
		}), nil
	}
	s, err := t.current(context.Background())
	if err != nil && t.o.Voters && t.o.Config().Mode == "files" {
		return serverConfig(t.certificate), nil
	}
	if err != nil || s.config == nil {
		return nil, err
	}
	c := s.config.Clone()
	c.GetCertificate = t.certificate
	return c, nil
}

// Forget removes the certificate of a door that was closed from Served.
func (t *Set) Forget(section string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.doors, section)
	delete(t.missing, section)
}

// CheckPair fails with fsapi.Invalid unless two files hold a certificate and its key. section is a door's, or tls.
func CheckPair(section, certFile, keyFile string) error {
	_, err := newCertificate(section, certFile, keyFile, clock.Real, nil)
	return err
}
