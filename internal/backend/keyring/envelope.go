package keyring

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/crypto/argon2"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Params are the cost parameters of Argon2id (RFC 9106, section 3.1).
type Params struct {
	Passes    uint32 // 1 to 64
	MemoryKiB uint32 // 8 × Lanes to 4 GiB
	Lanes     uint8  // ≥ 1
}

// DefaultParams are the second recommendation of RFC 9106, section 4: 3 passes,
// 64 MiB, 4 lanes. Only a build for tests changes them.
var DefaultParams = Params{Passes: 3, MemoryKiB: defaultMemoryKiB, Lanes: 4}

const defaultMemoryKiB = 64 << 10

// GeneratedParams are only for a password that GeneratePassword has just returned. Its 140 random
// bits cannot be guessed at any cost per guess, so stretching it would only slow every start.
func GeneratedParams() Params { return Params{Passes: 3, MemoryKiB: 1 << 10, Lanes: 4} }

// check rejects parameters that are invalid for Argon2, or would take excessive time or memory.
func (p Params) check() error {
	if p.Passes < 1 || p.Passes > 64 || p.Lanes < 1 || p.MemoryKiB < 8*uint32(p.Lanes) || p.MemoryKiB > 4<<20 {
		return fsapi.Errorf(fsapi.Invalid, "Argon2id parameters %d passes, %d KiB, %d lanes are out of bounds: "+
			"want 1 to 64 passes, at least 1 lane, 8 KiB a lane to 4 GiB", p.Passes, p.MemoryKiB, p.Lanes)
	}
	return nil
}

func derive(password, salt []byte, p Params) []byte {
	// Argon2 uses half of a small server's memory. Release it at once, or successive calls would add up.
	if p.MemoryKiB >= defaultMemoryKiB {
		defer debug.FreeOSMemory()
	}
	return argon2.IDKey(password, salt, p.Passes, p.MemoryKiB, p.Lanes, keyLen)
}

// envelope holds a plaintext master key and its wrappings. That is enough to write the file, so no KEK needs to
// stay in memory.
type envelope struct {
	master []byte
	wraps  []*wrapping
	head   []byte // the wrappings as in the file, with their number and length
}

// newEnvelope generates a master key and encrypts it to a copy of each wrapping.
func newEnvelope(wraps []*wrapping) (*envelope, error) {
	switch {
	case len(wraps) == 0:
		return nil, fsapi.Errorf(fsapi.Busy, "keyring: it must keep one wrapping, or nothing could open it")
	case len(wraps) > maxWrappings:
		return nil, fsapi.Errorf(fsapi.TooBig, "keyring: %d wrappings are the most: remove one with `strake key unwrap`", maxWrappings)
	}
	env := &envelope{master: random(keyLen)}
	var table []byte
	for _, w := range wraps {
		next, err := w.withMaster(env.master)
		if err != nil {
			return nil, err
		}
		env.wraps = append(env.wraps, next)
		table = append(next.appendHead(table), next.master...)
	}
	le := binary.LittleEndian
	env.head = le.AppendUint16(env.head, uint16(len(wraps)))
	env.head = le.AppendUint32(env.head, uint32(len(table)))
	env.head = append(env.head, table...)
	return env, nil
}

// find returns the index of the named wrapping, or -1.
func find(wraps []*wrapping, name string) int {
	return slices.IndexFunc(wraps, func(w *wrapping) bool { return w.name == name })
}

// unlock decrypts the master key with the first of keks that fits. If all fail, a transient error determines
// the result's kind, because a retry may succeed.
func (h *header) unlock(ctx context.Context, keks []KEK) (*envelope, error) {
	var errs []error
	kind := fsapi.Unauthorized
	for _, kek := range keks {
		if get, ok := kek.(MasterFunc); ok && h.body != nil { // Unwrap passes no body: it must test a wrapping
			if master := get(ctx).keyFor(h); master != nil {
				return &envelope{master: master, wraps: h.wraps, head: bytes.Clone(h.head)}, nil
			}
		}
		i := find(h.wraps, kek.Name())
		if i < 0 || h.wraps[i].kind != kek.kind() {
			continue
		}
		master, err := h.wraps[i].open(ctx, kek)
		if err == nil {
			return &envelope{master: master, wraps: h.wraps, head: bytes.Clone(h.head)}, nil
		}
		if len(errs) == 0 || transient(err) {
			kind = fsapi.KindOf(err)
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "keyring: it is wrapped with %s, and none of these was given", h.names())
	}
	if len(errs) == 1 && len(h.wraps) == 1 && h.wraps[0].kind == KindPassword {
		return nil, errs[0]
	}
	return nil, fsapi.Wrap(kind, errors.Join(errs...), "keyring: it is wrapped with "+h.names()+", and nothing given opens it")
}

// names lists the wrappings for a message.
func (h *header) names() string {
	var s []string
	for _, w := range h.wraps {
		s = append(s, w.name)
	}
	return strings.Join(s, ", ")
}

// open decrypts a file's body.
func (h *header) open(env *envelope) (*state, error) {
	body, err := aead(env.master).Open(nil, h.bodyNonce, h.body, h.aadBody)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Corrupt, "keyring: the keys do not verify: the file was altered; take the copy meta/keyring of a drive")
	}
	defer clear(body)
	return decodeBody(body)
}

// seal encodes and encrypts a state as a complete file, with a fresh nonce.
func (env *envelope) seal(s *state) ([]byte, error) {
	body := encodeBody(s)
	defer clear(body)
	size := offWrapN + len(env.head) + bodyHead + len(body) + tagLen + crcLen
	if size > maxFile {
		return nil, fsapi.Errorf(fsapi.NoSpace, "keyring: %d volumes need %d bytes, the most is %d: remove volumes or old key versions",
			len(s.volumes), size, maxFile)
	}
	le := binary.LittleEndian
	b := make([]byte, 0, size)
	version := uint16(version14)
	if s.masters != nil {
		version = version16
	} else if s.format >= Format15 {
		version = version15
	}
	b = le.AppendUint16(append(b, magic...), version)
	b = append(b, env.head...)
	b = le.AppendUint64(b, s.generation)
	nonce := random(nonceLen)
	b = append(b, nonce...)
	b = le.AppendUint32(b, uint32(len(body)+tagLen))
	b = aead(env.master).Seal(b, nonce, body, b)
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli)), nil
}

func (env *envelope) wipe() { clear(env.master) }

// aead returns AES-256-GCM (NIST SP 800-38D) for a 32-byte key.
func aead(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // the key has 32 bytes
	}
	a, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // AES has blocks of 16 bytes
	}
	return a
}

// random returns n bytes from crypto/rand, which cannot fail.
func random(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
