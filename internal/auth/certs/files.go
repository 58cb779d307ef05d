package certs

import (
	"crypto/tls"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// reloadInterval is how often, at most, the files of a certificate are checked.
const reloadInterval = time.Second

// certificate is a key pair in files that are reloaded when they change. If the new files do not form a pair,
// as while only one has been replaced, the old pair stays in use. Safe for concurrent use.
type certificate struct {
	door      string // the configuration section that names the files
	cert, key string // paths
	clock     clock.Clock
	log       *slog.Logger

	mu      sync.Mutex
	current *tls.Certificate // guarded by mu
	stamps  [2]fileStamp     // of the files that current was read from; guarded by mu
	logged  string           // the last error that was logged; guarded by mu
	checked time.Time        // guarded by mu
}

// fileStamp detects that a file was replaced.
type fileStamp struct {
	size int64
	time time.Time
}

func newCertificate(door, cert, key string, c clock.Clock, log *slog.Logger) (*certificate, error) {
	t := &certificate{door: door, cert: cert, key: key, clock: c, log: log}
	stamps, err := t.stat()
	if err == nil {
		t.current, err = t.load()
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s: %w", t.keys(), err)
	}
	t.stamps, t.checked = stamps, c.Now()
	return t, nil
}

// keys names the configuration keys of the files.
func (t *certificate) keys() string {
	if t.door == "tls" {
		return "tls.cert and tls.key"
	}
	return t.door + ".tls_cert and " + t.door + ".tls_key"
}

func (t *certificate) load() (*tls.Certificate, error) {
	cert, err := textfile.Read(t.cert)
	if err != nil {
		return nil, err
	}
	key, err := textfile.Read(t.key)
	if err != nil {
		return nil, err
	}
	c, err := tls.X509KeyPair(textfile.Decode(cert), textfile.Decode(key))
	return &c, err
}

func (t *certificate) stat() (stamps [2]fileStamp, err error) {
	for i, path := range []string{t.cert, t.key} {
		var info fs.FileInfo
		if info, err = os.Stat(path); err != nil {
			return stamps, err
		}
		stamps[i] = fileStamp{info.Size(), info.ModTime()}
	}
	return stamps, nil
}

// get implements tls.Config.GetCertificate.
func (t *certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.clock.Now()
	if age := now.Sub(t.checked); age >= 0 && age < reloadInterval {
		return t.current, nil
	}
	t.checked = now
	stamps, err := t.stat()
	if err == nil && stamps == t.stamps {
		return t.current, nil
	}
	var fresh *tls.Certificate
	if err == nil {
		fresh, err = t.load()
	}
	switch {
	case err == nil:
		t.current, t.stamps, t.logged = fresh, stamps, ""
		t.log.Info("reloaded a certificate", "door", t.door, "file", t.cert)
	case err.Error() != t.logged:
		t.logged = err.Error()
		t.log.Error("a changed certificate cannot be used; the one before stays", "door", t.door, "err", err)
	}
	return t.current, nil
}
