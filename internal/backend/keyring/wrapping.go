package keyring

import (
	"bytes"
	"context"
	"crypto/hpke"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of a wrapping's parts in the file, in bytes.
const (
	maxWrappings = 16
	idLen        = 8
	publicLen    = 1216                   // of an MLKEM768-X25519 key
	masterLen    = 1120 + keyLen + tagLen // encapsulated key, sealed master key
	maxSealed    = 16 << 10               // of a seed, as a service gives it
	minWrapping  = 1 + idLen + 8 + 1 + 2 + 2 + publicLen + masterLen
)

// wrapping is a key slot: one way to open the keyring. It has its own HPKE key pair. The KEK encrypts the
// private key (the seed), and the master key is encrypted to the public key. This indirection lets the master
// key be rotated without access to any KEK.
type wrapping struct {
	kind    Kind
	id      []byte // random, never used again
	created time.Time
	name    string
	params  []byte
	sealed  []byte // the seed, encrypted with the KEK
	public  []byte
	master  []byte // the master key, encrypted to public
}

func kem() hpke.KEM { return hpke.MLKEM768X25519() }

// newWrapping generates a key pair, encrypts its private key with kek, and verifies that kek decrypts it again.
// withMaster adds the master key.
func newWrapping(ctx context.Context, kek KEK, now time.Time) (*wrapping, error) {
	w := &wrapping{kind: kek.kind(), id: random(idLen), created: now.Truncate(time.Millisecond), name: kek.Name()}
	private, err := kem().GenerateKey()
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "keyring: draw a key pair")
	}
	seed, err := private.Bytes()
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "keyring: draw a key pair")
	}
	defer clear(seed)
	w.public = private.PublicKey().Bytes()
	if w.params, w.sealed, err = kek.seal(ctx, seed, w.aad()); err != nil {
		return nil, err
	}
	if len(w.sealed) > maxSealed || len(w.params) > maxSealed {
		return nil, fsapi.Errorf(fsapi.TooBig, "keyring: %s gave %d bytes, the most is %d", w.name, len(w.sealed), maxSealed)
	}
	again, err := kek.open(ctx, w.params, w.sealed, w.aad())
	if err != nil {
		return nil, err
	}
	defer clear(again)
	if subtle.ConstantTimeCompare(seed, again) != 1 {
		return nil, fsapi.Errorf(fsapi.Corrupt, "keyring: %s unwrapped something else than it wrapped: nothing was changed", w.name)
	}
	return w, nil
}

// aad returns the associated data that binds the encrypted seed to this wrapping.
func (w *wrapping) aad() []byte { return append([]byte("strake keyring seed v1"), w.id...) }

// info returns the HPKE info string, which binds the encrypted master key to all other fields.
func (w *wrapping) info() []byte { return w.appendHead([]byte("strake keyring master v1")) }

// withMaster returns a copy of w that holds master, encrypted to w's public key.
func (w *wrapping) withMaster(master []byte) (*wrapping, error) {
	public, err := kem().NewPublicKey(w.public)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "keyring: the public key of wrapping "+w.name)
	}
	next := *w
	next.master, err = hpke.Seal(public, hpke.HKDFSHA256(), hpke.AES256GCM(), w.info(), master)
	return &next, fsapi.Wrap(fsapi.Other, err, "keyring: seal the master key")
}

// open decrypts the master key with kek.
func (w *wrapping) open(ctx context.Context, kek KEK) ([]byte, error) {
	seed, err := kek.open(ctx, w.params, w.sealed, w.aad())
	if err != nil {
		return nil, err
	}
	defer clear(seed)
	private, err := kem().NewPrivateKey(seed)
	if err == nil && !bytes.Equal(private.PublicKey().Bytes(), w.public) {
		err = fmt.Errorf("it does not belong to the public key")
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "keyring: the private key of wrapping "+w.name)
	}
	master, err := hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), w.info(), w.master)
	if err != nil || len(master) != keyLen {
		return nil, fsapi.Errorf(fsapi.Corrupt, "keyring: the master key does not verify: the file was altered; take the copy meta/keyring of a drive")
	}
	return master, nil
}

// appendHead appends the encoding of all fields but the master key to b.
func (w *wrapping) appendHead(b []byte) []byte {
	le := binary.LittleEndian
	b = append(append(b, byte(w.kind)), w.id...)
	b = le.AppendUint64(b, uint64(w.created.UnixMilli()))
	b = append(append(b, byte(len(w.name))), w.name...)
	b = append(le.AppendUint16(b, uint16(len(w.params))), w.params...)
	b = append(le.AppendUint16(b, uint16(len(w.sealed))), w.sealed...)
	return append(b, w.public...)
}

// wrapping decodes the next wrapping. The result aliases the input.
func (r *reader) wrapping() *wrapping {
	w := &wrapping{kind: Kind(r.byte()), id: r.take(idLen)}
	w.created = time.UnixMilli(int64(binary.LittleEndian.Uint64(r.take(8))))
	w.name = string(r.take(int(r.byte())))
	w.params = r.take(int(r.uint16()))
	w.sealed = r.take(int(r.uint16()))
	r.fail(len(w.params) > maxSealed || len(w.sealed) > maxSealed)
	w.public, w.master = r.take(publicLen), r.take(masterLen)
	return w
}

// check validates the kind, name and parameters of a decoded wrapping.
func (w *wrapping) check() (err error) {
	switch w.kind {
	case KindPassword:
		_, err = parsePassword(w.params)
	case KindFile:
		if len(w.params) != fingerprintLen {
			err = fsapi.Errorf(fsapi.Corrupt, "keyring: the fingerprint of the key file has %d bytes", len(w.params))
		}
	case KindKMS:
		_, err = parseIdentity(w.name, w.params)
	default:
		return fsapi.Errorf(fsapi.NotSupported, "keyring: wrapping %q is of kind %d, which this program does not know: use a newer release", w.name, w.kind)
	}
	if err == nil && w.kind != KindKMS && w.name != w.kind.String() {
		err = fsapi.Errorf(fsapi.Corrupt, "keyring: a wrapping of kind %v has the name %q", w.kind, w.name)
	}
	return err
}

// Wrapping describes one way to open a keyring.
type Wrapping struct {
	ID       string // 16 hexadecimal digits, new with each wrapping
	Kind     Kind
	Name     string
	Provider string // of a KMS
	Key      string // the KMS key, the key file's fingerprint, or the password's Argon2id parameters
	Created  time.Time
}

// describe returns the public description of w, which must be valid.
func (w *wrapping) describe() Wrapping {
	d := Wrapping{ID: fmt.Sprintf("%x", w.id), Kind: w.kind, Name: w.name, Created: w.created}
	switch w.kind {
	case KindPassword:
		p, _ := parsePassword(w.params)
		d.Key = fmt.Sprintf("argon2id: %d passes, %d MiB, %d lanes", p.Passes, p.MemoryKiB>>10, p.Lanes)
	case KindFile:
		d.Key = fmt.Sprintf("fingerprint %x", w.params)
	case KindKMS:
		id, _ := parseIdentity(w.name, w.params)
		d.Provider, d.Key = id.Provider, id.Key
	}
	return d
}
