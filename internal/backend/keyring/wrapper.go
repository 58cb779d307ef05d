package keyring

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Wrapper encrypts with a key that never leaves an external key management service (KMS). It is safe for
// concurrent use. Wrap and Unwrap each make one request, apart from logging in, for a secret of at most 64
// bytes.
//
// fsapi.IO and fsapi.TimedOut are transient: the service is unreachable, sealed, throttled or failing.
// fsapi.Unauthorized means that it rejected the credentials or the use of the key, and fsapi.NotExist that the
// key does not exist. fsapi.Invalid means that the ciphertext belongs to another key or other associated data.
type Wrapper interface {
	// Identity names the key, for display and for the keyring file.
	Identity() Identity
	// Wrap encrypts secret. aad is public associated data, which Unwrap must be given too.
	Wrap(ctx context.Context, secret, aad []byte) (sealed []byte, err error)
	// Unwrap decrypts a secret, which the caller should wipe. It also works after the service has rotated the key.
	Unwrap(ctx context.Context, sealed, aad []byte) (secret []byte, err error)
}

// Identity names a key of a service. Each part has 1 to 255 bytes.
type Identity struct {
	Name     string // in the configuration
	Provider string // "transit", "aws"
	Key      string // the key's location in the service
}

// check rejects an identity that does not fit the file format or has a reserved name.
func (i Identity) check() error {
	for _, s := range []string{i.Name, i.Provider, i.Key} {
		if len(s) == 0 || len(s) > 255 {
			return fsapi.Errorf(fsapi.Invalid, "keyring: name, provider and key of a KMS have 1 to 255 bytes: %q %q %q", i.Name, i.Provider, i.Key)
		}
	}
	if i.Name == KindPassword.String() || i.Name == KindFile.String() {
		return fsapi.Errorf(fsapi.Invalid, "keyring: a KMS cannot be named %q, which is another kind of wrapping: rename it in the configuration", i.Name)
	}
	return nil
}

// params encodes Provider and Key as the parameters of a wrapping.
func (i Identity) params() []byte {
	b := append([]byte{byte(len(i.Provider))}, i.Provider...)
	return append(append(b, byte(len(i.Key))), i.Key...)
}

// parseIdentity reads params' result.
func parseIdentity(name string, params []byte) (Identity, error) {
	r := reader{rest: params}
	id := Identity{Name: name}
	id.Provider = string(r.take(int(r.byte())))
	id.Key = string(r.take(int(r.byte())))
	if r.bad || len(r.rest) != 0 || id.check() != nil {
		return Identity{}, fsapi.Errorf(fsapi.Corrupt, "keyring: the parameters of wrapping %q are malformed", name)
	}
	return id, nil
}

// external adapts a Wrapper to KEK.
type external struct{ w Wrapper }

// External returns the KEK for a key in a KMS. Its wrapping is named w.Identity().Name.
func External(w Wrapper) KEK { return &external{w} }

func (e *external) Name() string { return e.w.Identity().Name }
func (e *external) kind() Kind   { return KindKMS }

func (e *external) seal(ctx context.Context, seed, aad []byte) (params, sealed []byte, err error) {
	id := e.w.Identity()
	if err := id.check(); err != nil {
		return nil, nil, err
	}
	if sealed, err = e.w.Wrap(ctx, seed, aad); err != nil {
		return nil, nil, fsapi.Wrap(fsapi.KindOf(err), err, "wrap the keyring with "+id.Name)
	}
	return id.params(), sealed, nil
}

func (e *external) open(ctx context.Context, _, sealed, aad []byte) ([]byte, error) {
	seed, err := e.w.Unwrap(ctx, sealed, aad)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "open the keyring with "+e.Name())
	}
	return seed, nil
}

// The pause between the attempts of a retryWrapper doubles from firstPause up to lastPause.
const (
	firstPause = 250 * time.Millisecond
	lastPause  = 5 * time.Second
)

// retryWrapper retries Unwrap after transient errors.
type retryWrapper struct {
	Wrapper
	clock clock.Clock
	limit time.Duration
	wait  func(err error, d time.Duration)
}

// WithRetry returns a Wrapper whose Unwrap retries transient errors for up to limit, because at boot the KMS may
// still be starting. wait is called with each such error and the pause that follows it.
func WithRetry(w Wrapper, c clock.Clock, limit time.Duration, wait func(err error, pause time.Duration)) Wrapper {
	return &retryWrapper{w, c, limit, wait}
}

// Unwrap implements Wrapper.
func (p *retryWrapper) Unwrap(ctx context.Context, sealed, aad []byte) ([]byte, error) {
	end := p.clock.Now().Add(p.limit)
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		secret, err := p.Wrapper.Unwrap(ctx, sealed, aad)
		if err == nil || !transient(err) {
			return secret, err
		}
		if p.clock.Now().Add(pause).After(end) {
			return nil, fsapi.Wrap(fsapi.KindOf(err), err, "gave up after retrying for "+p.limit.String())
		}
		p.wait(err, pause)
		if clock.Sleep(ctx, p.clock, pause) != nil {
			return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), err, "stopped asking")
		}
	}
}

// transient reports whether a retry may succeed.
func transient(err error) bool {
	k := fsapi.KindOf(err)
	return k == fsapi.IO || k == fsapi.TimedOut
}
