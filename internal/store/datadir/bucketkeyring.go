package datadir

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The keyring's object consists of the magic, 16 random bytes and the keyring file. The random bytes give every
// write a new object version, which fencing relies on.
const (
	KeyringObject = "keyring"
	keyringMagic  = "STRKKEYS"
	keyringHead   = len(keyringMagic) + 16
	MaxKeyring    = 64 << 20 // bytes
)

// BucketKeyring is an osfs.FS that uploads the keyring file to the bucket before it renames it into place
// locally. So no key is ever used that another machine could not find. The object is stored twice (package
// twin). Safe for concurrent use.
type BucketKeyring struct {
	osfs.FS
	ctx         context.Context
	store       object.Store
	path        string
	conditional bool

	mu      sync.Mutex    // held during I/O
	known   []byte        // the object as this process read or wrote it last, or nil; guarded by mu
	tried   []byte        // the last write attempted, whose outcome may be unknown; guarded by mu
	repairs []twin.Damage // made by the start, until a scrub reports them; guarded by mu
}

// KeyringIn returns the BucketKeyring in store. Its requests carry the values of ctx, but ignore its
// cancellation.
func (n *Node) KeyringIn(ctx context.Context, store object.Store) *BucketKeyring {
	return &BucketKeyring{FS: n.FS, ctx: context.WithoutCancel(ctx), store: store, path: n.Dir.Keyring(), conditional: !n.Config.Engine.Lease}
}

// read is twin.Read of the keyring's object.
func (k *BucketKeyring) read(ctx context.Context) (*twin.Pair, error) {
	_, p, err := twin.Read(ctx, k.store, KeyringObject, twin.Format[uint64]{
		SizeHint: 16 << 10, MaxSize: MaxKeyring, Newer: func(a, b uint64) bool { return a > b },
		Decode: func(b []byte) (generation uint64, err error) {
			if len(b) < keyringHead || string(b[:len(keyringMagic)]) != keyringMagic {
				return 0, fsapi.Errorf(fsapi.Corrupt, "it does not start with %q", keyringMagic)
			}
			return keyring.Generation(b[keyringHead:])
		},
	})
	if p != nil {
		p.Unconditional = !k.conditional
	}
	return p, err
}

// Load reads the keyring from the bucket: the newer of its intact copies. It returns fsapi.NotExist if both are missing.
func (k *BucketKeyring) Load() ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p, err := k.read(k.ctx)
	if errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Access) {
		return nil, fsapi.Codef(fsapi.KindOf(err), fsapi.CodeBucketKeys, "%w. If the bucket's keys were changed, "+
			"put the new ones into the environment, or run 'strake recover KIT --access-key ID'", err)
	}
	if err != nil {
		return nil, err
	}
	k.known = p.Body
	return bytes.Clone(p.Body[keyringHead:]), nil
}

// Rename implements osfs.FS.
func (k *BucketKeyring) Rename(from, to string) error {
	if to == k.path {
		data, err := osfs.ReadFile(k.FS, from)
		if err != nil {
			return err
		}
		if err := k.Save(data); err != nil {
			return err
		}
	}
	return k.FS.Rename(from, to)
}

// Save writes the keyring to the bucket. It returns fsapi.Fenced if another machine has done so since Load.
func (k *BucketKeyring) Save(data []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, err := k.saveLocked(data)
	return err
}

// saveLocked also returns the faults of the copies that it has replaced.
func (k *BucketKeyring) saveLocked(data []byte) (faults [2]error, err error) {
	body := append(make([]byte, 0, keyringHead+len(data)), keyringMagic...)
	var nonce [16]byte
	rand.Read(nonce[:])
	body = append(append(body, nonce[:]...), data...)
	earlier := k.tried
	for range 3 { // a late request may change either copy
		p, err := k.read(k.ctx)
		if p == nil || errors.Is(err, fsapi.Corrupt) && k.known == nil {
			return faults, err
		}
		if p.Body != nil {
			if !sameWrite(p.Body, k.known) && !sameWrite(p.Body, earlier) && !sameWrite(p.Body, body) {
				break
			}
			k.known = p.Body
		}
		k.tried = body
		if err = p.Write(k.ctx, body); err == nil {
			k.known = body
		}
		if !errors.Is(err, fsapi.Precondition) {
			return p.Faults, err
		}
	}
	return faults, fsapi.Errorf(fsapi.Fenced, "%s: another machine has changed the keyring: start this one again", k.store.Info().URL)
}

// sameWrite reports whether an object comes from the write of body, which may be nil. No checksum covers the random bytes,
// so either half of them suffices.
func sameWrite(stored, body []byte) bool {
	const middle = keyringHead - 8
	return body != nil && (bytes.Equal(stored[:middle], body[:middle]) || bytes.Equal(stored[middle:], body[middle:]))
}

// fence rewrites the keyring, so that the previous writer's next Save fails. That also repairs a damaged copy.
func (k *BucketKeyring) fence(log *slog.Logger) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	local, err := osfs.ReadFile(k.FS, k.path)
	if err != nil {
		return err
	}
	if k.known == nil || !bytes.Equal(local, k.known[keyringHead:]) {
		return fsapi.Errorf(fsapi.Corrupt, "%s: the keyring is not the one in %s", k.store.Info().URL, k.path)
	}
	faults, err := k.saveLocked(local)
	if errors.Is(err, fsapi.Fenced) {
		return fsapi.Errorf(fsapi.Busy, "%s: another machine changed the keyring just now: start again", k.store.Info().URL)
	}
	if err != nil {
		return err
	}
	if errors.Is(faults[1], fsapi.NotExist) || errors.Is(faults[1], fsapi.Stale) { // as after an upgrade or a crash
		log.Info("wrote the second copy of the keyring", "store", k.store.Info().URL)
		faults[1] = nil
	}
	if fault := errors.Join(faults[:]...); fault != nil {
		log.Warn("repaired a damaged copy of the keyring", "err", fault)
		k.repairs = append(k.repairs, twin.Damage{Err: fault, Repaired: true})
	}
	return nil
}

// Scrub checks both copies, and with repair rewrites the damaged ones, from memory if need be. The first call also returns what the
// start has repaired. With a lease, only its holder may repair. An error means that nothing was checked.
func (k *BucketKeyring) Scrub(ctx context.Context, repair bool) (found []twin.Damage, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p, err := k.read(ctx)
	if p == nil {
		return nil, err
	}
	if p.Body == nil {
		p.Body = k.known
	}
	found, k.repairs = append(k.repairs, p.Check(ctx, repair)...), nil
	return found, nil
}
