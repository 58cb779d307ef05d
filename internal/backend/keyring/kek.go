package keyring

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io/fs"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Kind is the type of a wrapping's KEK. The values are stored in the file and must not change.
type Kind uint8

// The kinds.
const (
	KindPassword Kind = 1
	KindFile     Kind = 2
	KindKMS      Kind = 3
)

// String returns the name of the kind, as used in commands.
func (k Kind) String() string {
	switch k {
	case KindPassword:
		return "password"
	case KindFile:
		return "file"
	case KindKMS:
		return "kms"
	}
	return "unknown"
}

// KEK is a key-encryption key, which creates and opens a wrapping. Password, PasswordFile, Prompted, KeyFile
// and External return one.
type KEK interface {
	// Name returns the name of the KEK's wrapping, which is unique within a keyring.
	Name() string
	kind() Kind
	// seal encrypts seed, the wrapping's private key, with the associated data aad. params are public values,
	// such as a salt, that open will need.
	seal(ctx context.Context, seed, aad []byte) (params, sealed []byte, err error)
	// open decrypts the seed. It returns fsapi.Unauthorized for a wrong key, and fsapi.IO or fsapi.TimedOut if
	// the key is unavailable.
	open(ctx context.Context, params, sealed, aad []byte) (seed []byte, err error)
}

// sealLocal encrypts seed with a 32-byte key, authenticating aad and params. The result starts with a random nonce.
func sealLocal(kek, seed, aad, params []byte) []byte {
	nonce := random(nonceLen)
	return aead(kek).Seal(nonce, nonce, seed, append(bytes.Clone(aad), params...))
}

func openLocal(kek, sealed, aad, params []byte) ([]byte, bool) {
	if len(sealed) < nonceLen {
		return nil, false
	}
	seed, err := aead(kek).Open(nil, sealed[:nonceLen], sealed[nonceLen:], append(bytes.Clone(aad), params...))
	return seed, err == nil
}

// password is a KEK that is derived from a password with Argon2id.
type password struct {
	text  []byte
	p     Params
	cache *KeyCache // for opening; may be nil
}

// Password returns the KEK for a password, which the caller should wipe after use. text may be the raw content
// of a file: wrapping uses its normalized form, and opening tries all of passwordVariants. p applies only to
// wrapping; opening uses the stored parameters.
func Password(text []byte, p Params) KEK { return &password{text: text, p: p} }

func (w *password) Name() string { return KindPassword.String() }
func (w *password) kind() Kind   { return KindPassword }

const passwordParams = saltLen + 4 + 4 + 1

func (w *password) seal(_ context.Context, seed, aad []byte) (params, sealed []byte, err error) {
	if err := w.p.check(); err != nil {
		return nil, nil, err
	}
	if len(w.text) == 0 {
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "keyring: the password is empty: give one of at least one byte")
	}
	params = encodePasswordParams(w.p)
	kek := derive(normalizePassword(w.text), params[:saltLen], w.p)
	defer clear(kek)
	return params, sealLocal(kek, seed, aad, params), nil
}

func (w *password) open(_ context.Context, params, sealed, aad []byte) ([]byte, error) {
	p, err := parsePassword(params)
	if err != nil {
		return nil, err
	}
	if w.cache != nil {
		w.cache.deriving.Lock()
		defer w.cache.deriving.Unlock()
	}
	if kek := w.cache.get(params, w.text); kek != nil {
		defer clear(kek)
		if seed, ok := openLocal(kek, sealed, aad, params); ok {
			return seed, nil
		}
	}
	for _, text := range passwordVariants(w.text) {
		kek := derive(text, params[:saltLen], p)
		defer clear(kek)
		if seed, ok := openLocal(kek, sealed, aad, params); ok {
			w.cache.put(params, w.text, kek)
			return seed, nil
		}
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "wrong password: give the one this store was made with or the one set last with `strake key passwd`")
}

// encodePasswordParams returns the stored parameters of a new password wrapping: a random salt, and p.
func encodePasswordParams(p Params) []byte {
	le := binary.LittleEndian
	params := le.AppendUint32(random(saltLen), p.Passes)
	return append(le.AppendUint32(params, p.MemoryKiB), p.Lanes)
}

// parsePassword reads the parameters of a password's wrapping.
func parsePassword(params []byte) (Params, error) {
	if len(params) != passwordParams {
		return Params{}, fsapi.Errorf(fsapi.Corrupt, "keyring: the parameters of the password have %d bytes, want %d", len(params), passwordParams)
	}
	le := binary.LittleEndian
	p := Params{Passes: le.Uint32(params[saltLen:]), MemoryKiB: le.Uint32(params[saltLen+4:]), Lanes: params[saltLen+8]}
	return p, fsapi.Wrap(fsapi.Corrupt, p.check(), "keyring")
}

// passwordFile is a KEK that reads its password from a file.
type passwordFile struct {
	fs    osfs.FS
	path  string
	cache *KeyCache // may be nil
}

// PasswordFile returns the KEK for the password in a file. After an interrupted ChangePasswordFile it tries
// both passwords, and OpenWith completes the change. Wrapping uses DefaultParams. cache may be nil.
func PasswordFile(fsys osfs.FS, path string, cache *KeyCache) KEK {
	return &passwordFile{fsys, path, cache}
}

func (w *passwordFile) Name() string { return KindPassword.String() }
func (w *passwordFile) kind() Kind   { return KindPassword }

func (w *passwordFile) seal(ctx context.Context, seed, aad []byte) (params, sealed []byte, err error) {
	text, err := PasswordFrom(Sources{FS: w.fs, File: w.path})
	if err != nil {
		return nil, nil, err
	}
	defer clear(text)
	return Password(text, DefaultParams).seal(ctx, seed, aad)
}

// open changes neither file, because the wrapping may be that of an older copy of the keyring.
func (w *passwordFile) open(ctx context.Context, params, sealed, aad []byte) ([]byte, error) {
	seed, err := w.openFrom(ctx, w.path, params, sealed, aad)
	next := w.path + nextSuffix
	if _, serr := w.fs.Stat(next); serr == nil && wrongOrMissing(err) {
		return w.openFrom(ctx, next, params, sealed, aad)
	}
	return seed, err
}

// wrongOrMissing reports whether err means that a password file does not hold the right password.
func wrongOrMissing(err error) bool {
	return errors.Is(err, fsapi.Unauthorized) || errors.Is(err, fsapi.Invalid) || errors.Is(err, fs.ErrNotExist)
}

// finishChange completes an interrupted ChangePasswordFile if only the new password opens wraps, which must be
// the wrappings in the keyring's own file. A new password that does not fit is kept until the next change,
// because a copy of the keyring may need it.
func (w *passwordFile) finishChange(ctx context.Context, wraps []*wrapping) error {
	next := w.path + nextSuffix
	i := find(wraps, w.Name())
	if _, err := w.fs.Stat(next); i < 0 || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	try := func(path string) error {
		seed, err := w.openFrom(ctx, path, wraps[i].params, wraps[i].sealed, wraps[i].aad())
		clear(seed)
		return err
	}
	if err := try(w.path); !wrongOrMissing(err) {
		return err
	}
	if err := try(next); wrongOrMissing(err) {
		return nil
	} else if err != nil {
		return err
	}
	if err := rename(w.fs, next, w.path); err != nil {
		return wrapIO(err, "finish the change of the password file "+w.path)
	}
	return nil
}

func (w *passwordFile) openFrom(ctx context.Context, path string, params, sealed, aad []byte) ([]byte, error) {
	text, err := PasswordFrom(Sources{FS: w.fs, File: path})
	if err != nil {
		return nil, err
	}
	defer clear(text)
	return w.cache.Password(text).open(ctx, params, sealed, aad)
}

// passwordPrompt is a KEK that prompts the user for a password.
type passwordPrompt struct {
	ask func() ([]byte, error)

	mu   sync.Mutex // held during the prompt
	text []byte     // the password that has opened a keyring, or nil; guarded by mu
}

// maxPrompts is the number of attempts that the user gets.
const maxPrompts = 3

// Prompted returns a KEK that calls ask when it needs the password, up to three times if it is wrong. The KEK
// remembers the correct password. It can open a keyring, but not wrap one.
func Prompted(ask func() ([]byte, error)) KEK { return &passwordPrompt{ask: ask} }

func (w *passwordPrompt) Name() string { return KindPassword.String() }
func (w *passwordPrompt) kind() Kind   { return KindPassword }

func (w *passwordPrompt) seal(context.Context, []byte, []byte) (params, sealed []byte, err error) {
	return nil, nil, fsapi.Errorf(fsapi.NotSupported, "keyring: nothing is wrapped with a password that was asked for once: give it in a file")
}

func (w *passwordPrompt) open(ctx context.Context, params, sealed, aad []byte) (seed []byte, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.text != nil {
		return Password(w.text, Params{}).open(ctx, params, sealed, aad)
	}
	for range maxPrompts {
		text, err := w.ask()
		if err != nil {
			return nil, err
		}
		if seed, err = Password(text, Params{}).open(ctx, params, sealed, aad); err == nil {
			w.text = text
			return seed, nil
		}
		clear(text)
		if !errors.Is(err, fsapi.Unauthorized) {
			return nil, err
		}
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "a wrong password was given %d times", maxPrompts)
}

// keyFile is a KEK that reads a random 32-byte key from a file.
type keyFile struct {
	fs   osfs.FS
	path string
}

// KeyFile returns the KEK for the 32-byte key in a file, which is read at each use. Only the file's owner may
// have access to it.
func KeyFile(fsys osfs.FS, path string) KEK { return &keyFile{fsys, path} }

// EnsureKeyFile durably creates a key file with mode 0600 unless it exists, and reports whether it was missing.
func EnsureKeyFile(fsys osfs.FS, path string) (made bool, err error) {
	_, err = fsys.Stat(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return false, wrapIO(err, "look at key file "+path)
	}
	return true, wrapIO(replace(fsys, path, random(keyLen)), "write key file "+path)
}

func (w *keyFile) Name() string { return KindFile.String() }
func (w *keyFile) kind() Kind   { return KindFile }

// maxKeyFile is the read limit for a key file in bytes. It exceeds every encoding of a key.
const maxKeyFile = 4 << 10

// parseKey decodes a key file: raw bytes with an optional line ending, hexadecimal or base64. It returns nil
// for any other content.
func parseKey(b []byte) []byte {
	for _, raw := range [][]byte{b, bytes.TrimSuffix(b, []byte("\n")), bytes.TrimSuffix(b, []byte("\r\n"))} {
		if len(raw) == keyLen {
			return raw
		}
	}
	text := textfile.Value(b)
	if key, err := hex.DecodeString(text); err == nil && len(key) == keyLen {
		return key
	}
	if key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "=")); err == nil && len(key) == keyLen {
		return key
	}
	if len(text) == keyLen { // a key of 32 characters, saved with a byte-order mark or in UTF-16
		return []byte(text)
	}
	return nil
}

// read returns the key. It refuses a file that other users can access.
func (w *keyFile) read() ([]byte, error) {
	st, err := w.fs.Stat(w.path)
	if err != nil {
		return nil, wrapIO(err, "read key file "+w.path)
	}
	if st.Mode().Perm()&0o077 != 0 {
		return nil, fsapi.Errorf(fsapi.NotPermitted,
			"key file %s has mode %04o: others than its owner may read it; chmod 0600 it, and make a new key if it was read",
			w.path, st.Mode().Perm())
	}
	b, err := readFile(w.fs, w.path, maxKeyFile)
	if err != nil {
		return nil, wrapIO(err, "read key file "+w.path)
	}
	if b = parseKey(b); b == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "key file %s does not have %d bytes, nor as many in hexadecimal or base64: "+
			"make one with `strake key wrap file` or head -c 32 /dev/urandom", w.path, keyLen)
	}
	return b, nil
}

// fingerprint identifies a key without revealing it.
func fingerprint(key []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("strake key file v1"))
	return m.Sum(nil)[:fingerprintLen]
}

const fingerprintLen = 8

func (w *keyFile) seal(_ context.Context, seed, aad []byte) (params, sealed []byte, err error) {
	key, err := w.read()
	if err != nil {
		return nil, nil, err
	}
	defer clear(key)
	params = fingerprint(key)
	return params, sealLocal(key, seed, aad, params), nil
}

func (w *keyFile) open(_ context.Context, params, sealed, aad []byte) ([]byte, error) {
	key, err := w.read()
	if err != nil {
		return nil, err
	}
	defer clear(key)
	seed, ok := openLocal(key, sealed, aad, params)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"key file %s is another key (fingerprint %x) than the one that wraps the keyring (%x)", w.path, fingerprint(key), params)
	}
	return seed, nil
}
