package keyring

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Master holds a keyring's master key in plaintext, so that the keyrings of other metadata groups can be
// encrypted with it too (D31). They also copy its wrappings, so each file can be opened independently. A Master
// is immutable, and its JSON must travel only over an encrypted connection.
type Master struct {
	// Keys are the former master keys and then the current one, 32 bytes each. The former ones open a keyring that has
	// missed a change.
	Keys      []byte `json:"keys"`
	Wrappings []byte `json:"wrappings"` // as in the file, with their number and length
	Format    Format `json:"format"`
}

// ShareMaster durably makes the keyring keep its former master keys from now on. Releases before 0.23.0 then refuse it.
func (k *Keyring) ShareMaster() error {
	k.change.Lock()
	defer k.change.Unlock()
	next := *k.state.Load()
	if next.masters != nil {
		return nil
	}
	next.masters = bytes.Clone(k.envelope.master)
	return k.commit(&next, k.envelope)
}

// Master returns the master key, which outlives k. Call ShareMaster before another keyring is sealed with it.
func (k *Keyring) Master() *Master {
	s, env, _ := k.snapshot()
	defer env.wipe()
	return &Master{Keys: slices.Concat(s.masters, env.master), Wrappings: env.head, Format: s.format}
}

// withKeys returns a copy of list, a concatenation of keys, extended by the keys in more that it lacks.
func withKeys(list []byte, more ...[]byte) []byte {
	list = bytes.Clone(list)
	for _, keys := range more {
		for key := range slices.Chunk(keys, keyLen) {
			if !bytes.Contains(list, key) { // random keys match at no other offset
				list = append(list, key...)
			}
		}
	}
	return list
}

func (m *Master) envelope() (*envelope, error) {
	const table = offWraps - offWrapN
	if len(m.Keys) == 0 || len(m.Keys)%keyLen != 0 || len(m.Wrappings) < table {
		return nil, fsapi.Errorf(fsapi.Corrupt, "keyring: the master key is malformed")
	}
	var h header
	if err := h.parseWraps(int(binary.LittleEndian.Uint16(m.Wrappings)), m.Wrappings[table:]); err != nil {
		return nil, err
	}
	return &envelope{master: bytes.Clone(m.Keys[len(m.Keys)-keyLen:]), wraps: h.wraps, head: m.Wrappings}, nil
}

// Create is CreateInFormat for a keyring that is sealed with m, in its format.
func (m *Master) Create(fsys osfs.FS, path string) (*Keyring, error) {
	env, err := m.envelope()
	if err != nil {
		return nil, err
	}
	return createWithEnvelope(fsys, path, m.Format, env)
}

// Reseal durably replaces the master key and all wrappings by those of m, if they differ. The other keys are
// unchanged.
func (k *Keyring) Reseal(m *Master) (changed bool, err error) {
	env, err := m.envelope()
	k.change.Lock()
	defer k.change.Unlock()
	if err != nil || bytes.Equal(k.envelope.head, env.head) {
		return false, err
	}
	next := *k.state.Load()
	return true, k.commit(&next, env)
}

// KEK returns a KEK that opens any keyring encrypted with a current or former key of m. m may be nil.
func (m *Master) KEK() KEK { return MasterFunc(func(context.Context) *Master { return m }) }

// MasterFunc is a KEK that fetches a Master only when needed, because that is costly. The function returns nil
// if none is available. It can open a keyring, but not wrap one.
type MasterFunc func(context.Context) *Master

// Name implements KEK. It returns "", which matches no wrapping.
func (MasterFunc) Name() string { return "" }
func (MasterFunc) kind() Kind   { return 0 }

var errNoWrapping = fsapi.Errorf(fsapi.NotSupported, "keyring: a master key has no wrapping of its own")

func (MasterFunc) seal(context.Context, []byte, []byte) (params, sealed []byte, err error) {
	return nil, nil, errNoWrapping
}

func (MasterFunc) open(context.Context, []byte, []byte, []byte) ([]byte, error) {
	return nil, errNoWrapping
}

// keyFor returns the key that a file's body is sealed with, or nil. m may be nil.
func (m *Master) keyFor(h *header) []byte {
	if m == nil {
		return nil
	}
	for end := len(m.Keys); end >= keyLen; end -= keyLen {
		key := m.Keys[end-keyLen : end]
		if body, err := aead(key).Open(nil, h.bodyNonce, h.body, h.aadBody); err == nil {
			clear(body)
			return bytes.Clone(key)
		}
	}
	return nil
}
