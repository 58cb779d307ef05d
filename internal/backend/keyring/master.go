package keyring

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Master is a keyring's master key, in the clear, with which the keyrings of further metadata groups are sealed too (D31).
// They get its wrappings with it, so each file opens by itself. It is immutable, and its JSON must travel only over an
// encrypted connection.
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
	next.masters = bytes.Clone(k.lock.master)
	return k.commit(&next, k.lock)
}

// Master returns the master key, which outlives k. Call ShareMaster before another keyring is sealed with it.
func (k *Keyring) Master() *Master {
	s, l, _ := k.snapshot()
	defer l.wipe()
	return &Master{Keys: slices.Concat(s.masters, l.master), Wrappings: l.head, Format: s.format}
}

// withKeys returns a copy of a list of keys, with those of more that it lacks.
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

func (m *Master) lock() (*lock, error) {
	const table = offWraps - offWrapN
	if len(m.Keys) == 0 || len(m.Keys)%keyLen != 0 || len(m.Wrappings) < table {
		return nil, fsapi.Errorf(fsapi.Corrupt, "keyring: the master key is malformed")
	}
	var h header
	if err := h.parseWraps(int(binary.LittleEndian.Uint16(m.Wrappings)), m.Wrappings[table:]); err != nil {
		return nil, err
	}
	return &lock{master: bytes.Clone(m.Keys[len(m.Keys)-keyLen:]), wraps: h.wraps, head: m.Wrappings}, nil
}

// Create is CreateInFormat for a keyring that is sealed with m, in its format.
func (m *Master) Create(fsys osfs.FS, path string) (*Keyring, error) {
	l, err := m.lock()
	if err != nil {
		return nil, err
	}
	return createLocked(fsys, path, m.Format, l)
}

// Reseal durably replaces the master key and all wrappings with those of m, unless it has them. All other keys stay.
func (k *Keyring) Reseal(m *Master) (changed bool, err error) {
	l, err := m.lock()
	k.change.Lock()
	defer k.change.Unlock()
	if err != nil || bytes.Equal(k.lock.head, l.head) {
		return false, err
	}
	next := *k.state.Load()
	return true, k.commit(&next, l)
}

// KEK opens the keyrings that were ever sealed with m. m may be nil.
func (m *Master) KEK() KEK { return MasterFunc(func(context.Context) *Master { return m }) }

// MasterFunc is Master.KEK for a master key that is costly to get. It returns nil if there is none. It opens only.
type MasterFunc func(context.Context) *Master

// Name implements KEK. No wrapping has it.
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
