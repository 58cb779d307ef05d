package keyring

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Keyring is an open keyring. Safe for concurrent use. Its reading methods are
// those of blob.Keys; the slices they return must not be changed.
type Keyring struct {
	state  atomic.Pointer[state]
	change sync.Mutex // serializes changes; held while the file is written

	fs       osfs.FS   // guarded by change; nil: bound to no file
	path     string    // guarded by change
	envelope *envelope // guarded by change
	file     []byte    // guarded by change: the file as it is now
	last     uint64    // guarded by change: the highest generation that may be in the file
	closed   bool      // guarded by change
	now      func() time.Time
}

// state is one immutable generation of the keys.
type state struct {
	generation uint64
	format     Format
	store      []byte
	masters    []byte // every master key since ShareMaster, 32 bytes each; nil before
	volumes    map[fsapi.VolumeID]*volume
}

// volume is the keys of one volume, immutable.
type volume struct {
	cipher fsapi.Cipher
	hash   chunkid.Hash
	id     []byte    // chunk ID key; id and data are nil with CipherNone
	data   []dataKey // ascending by version, never empty
}

type dataKey struct {
	version fsapi.KeyVersion
	created time.Time
	key     []byte
}

// CreateInFormat durably creates a keyring file of mode 0600, with a fresh store key and no volumes, wrapped with each of
// keks. It returns fsapi.Exist if the file exists, and fsapi.Invalid if two of keks have the same name.
func CreateInFormat(ctx context.Context, fsys osfs.FS, path string, format Format, keks ...KEK) (*Keyring, error) {
	var wraps []*wrapping
	for _, kek := range keks {
		if find(wraps, kek.Name()) >= 0 {
			return nil, fsapi.Errorf(fsapi.Invalid, "keyring: two wrappings are named %s", kek.Name())
		}
		w, err := newWrapping(ctx, kek, time.Now())
		if err != nil {
			return nil, err
		}
		wraps = append(wraps, w)
	}
	env, err := newEnvelope(wraps)
	if err != nil {
		return nil, err
	}
	return createWithEnvelope(fsys, path, format, env)
}

func createWithEnvelope(fsys osfs.FS, path string, format Format, env *envelope) (*Keyring, error) {
	if _, err := fsys.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = fs.ErrExist
		}
		return nil, wrapIO(err, "create keyring "+path)
	}
	k := &Keyring{fs: fsys, path: path, envelope: env, now: time.Now}
	s := &state{format: format, store: random(keyLen), volumes: map[fsapi.VolumeID]*volume{}}
	if err := k.commit(s, env); err != nil {
		return nil, err
	}
	return k, nil
}

// OpenWith opens a keyring file with the first of keks that fits. Changes are written back to the file.
//
// It returns fsapi.NotExist for a missing file, fsapi.Corrupt for a damaged one, and fsapi.NotSupported for an
// unknown format. If no KEK fits it returns fsapi.Unauthorized, or fsapi.IO or fsapi.TimedOut if a KMS was
// unavailable.
func OpenWith(ctx context.Context, fsys osfs.FS, path string, keks ...KEK) (*Keyring, error) {
	data, err := readFile(fsys, path, maxFile)
	if err != nil {
		return nil, wrapIO(err, "open keyring "+path)
	}
	k, err := ParseWith(ctx, data, keks...)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, path)
	}
	k.fs, k.path = fsys, path
	for _, kek := range keks {
		if file, ok := kek.(*passwordFile); ok {
			if err := file.finishChange(ctx, k.envelope.wraps); err != nil {
				return nil, errors.Join(err, k.Close())
			}
		}
	}
	return k, nil
}

// ParseWith is like OpenWith, for the result of Bytes. The keyring has no file, so changes fail with
// fsapi.ReadOnly. It does not retain data.
func ParseWith(ctx context.Context, data []byte, keks ...KEK) (*Keyring, error) {
	return parse(data, func(h *header) (*envelope, error) { return h.unlock(ctx, keks) })
}

// parse decrypts a keyring file with the envelope that unlock returns, and takes ownership of that envelope.
func parse(data []byte, unlock func(*header) (*envelope, error)) (*Keyring, error) {
	data = slices.Clone(data)
	h, err := parseHeader(data)
	if err != nil {
		return nil, err
	}
	env, err := unlock(h)
	if err != nil {
		return nil, err
	}
	s, err := h.open(env)
	if err != nil {
		env.wipe()
		return nil, err
	}
	s.generation = h.generation
	k := &Keyring{envelope: env, file: data, last: h.generation, now: time.Now}
	k.state.Store(s)
	return k, nil
}

// Wrappings lists the wrappings of a keyring file, without needing a key. It fails as Generation does.
func Wrappings(data []byte) ([]Wrapping, error) {
	h, err := parseHeader(data)
	if err != nil {
		return nil, err
	}
	return describe(h.wraps), nil
}

func describe(wraps []*wrapping) []Wrapping {
	var list []Wrapping
	for _, w := range wraps {
		list = append(list, w.describe())
	}
	return list
}

// Wrappings lists the ways to open the keyring.
func (k *Keyring) Wrappings() []Wrapping {
	k.change.Lock()
	defer k.change.Unlock()
	return describe(k.envelope.wraps)
}

// Generation returns the generation of a keyring file, without needing a key. It grows with every change, and
// so orders copies. It returns fsapi.Corrupt for a damaged file.
func Generation(data []byte) (uint64, error) {
	h, err := parseHeader(data)
	if err != nil {
		return 0, err
	}
	return h.generation, nil
}

// Adopt replaces k's state by that of next, a newer generation of the same file. The caller must not use or
// close next afterwards. Keys that k returned earlier stay valid.
func (k *Keyring) Adopt(next *Keyring) {
	k.change.Lock()
	defer k.change.Unlock()
	k.envelope, k.file, k.last = next.envelope, next.file, next.last
	k.state.Store(next.state.Load())
}

// Bytes returns a copy of the encrypted file, for storing on drives. Without a KEK, it reveals its wrappings
// but no keys.
func (k *Keyring) Bytes() []byte {
	k.change.Lock()
	defer k.change.Unlock()
	return slices.Clone(k.file)
}

// Generation returns the current generation, which grows with every change.
func (k *Keyring) Generation() uint64 { return k.state.Load().generation }

// Close wipes the keys, including the slices returned earlier. The keyring must not be read afterwards,
// and changes fail with fsapi.Closed.
func (k *Keyring) Close() error {
	k.change.Lock()
	defer k.change.Unlock()
	k.closed = true
	k.envelope.wipe()
	k.state.Load().wipe()
	return nil
}

// Current returns the key version and cipher for a volume's new frames, or 0 and CipherNone if it is not
// encrypted. It returns fsapi.NotExist for an unknown volume.
func (k *Keyring) Current(vol fsapi.VolumeID) (fsapi.KeyVersion, fsapi.Cipher, error) {
	v, err := k.state.Load().volume(vol)
	if err != nil || v.cipher == fsapi.CipherNone {
		return 0, fsapi.CipherNone, err
	}
	return v.data[len(v.data)-1].version, v.cipher, nil
}

// DataKey returns one version of a volume's 32-byte data key, or fsapi.NotExist for an unknown volume or version.
func (k *Keyring) DataKey(vol fsapi.VolumeID, ver fsapi.KeyVersion) ([]byte, error) {
	v, err := k.state.Load().volume(vol)
	if err != nil {
		return nil, err
	}
	i, ok := slices.BinarySearchFunc(v.data, ver, func(d dataKey, ver fsapi.KeyVersion) int { return int(int64(d.version) - int64(ver)) })
	if !ok {
		return nil, fsapi.Errorf(fsapi.NotExist, "keyring: volume %d has no data key of version %d", vol, ver)
	}
	return v.data[i].key, nil
}

// IDKey returns the 32-byte key of a volume's chunk IDs, or nil if it is not encrypted. It returns
// fsapi.NotExist for an unknown volume.
func (k *Keyring) IDKey(vol fsapi.VolumeID) ([]byte, error) {
	v, err := k.state.Load().volume(vol)
	if err != nil {
		return nil, err
	}
	return v.id, nil
}

// Hash returns the hash of a volume's chunk ids. fsapi.NotExist for an unknown volume.
func (k *Keyring) Hash(vol fsapi.VolumeID) (chunkid.Hash, error) {
	v, err := k.state.Load().volume(vol)
	if err != nil {
		return 0, err
	}
	return v.hash, nil
}

// StoreKey returns the 32-byte key for data that belongs to no volume. Callers derive their own keys from it.
func (k *Keyring) StoreKey() []byte { return k.state.Load().store }

// Volume describes a volume's keys without revealing them.
type Volume struct {
	ID       fsapi.VolumeID
	Cipher   fsapi.Cipher
	Versions []Version // ascending; the last one is current; none where Cipher is CipherNone
}

// Version is one data key of a volume.
type Version struct {
	Number  fsapi.KeyVersion
	Created time.Time // to the millisecond
}

// Volumes lists the volumes, ascending by id.
func (k *Keyring) Volumes() []Volume {
	s := k.state.Load()
	list := make([]Volume, 0, len(s.volumes))
	for _, id := range s.ids() {
		list = append(list, Volume{ID: id, Cipher: s.volumes[id].cipher, Versions: s.volumes[id].versions()})
	}
	return list
}

// Versions lists a volume's data keys, oldest first. It returns nil for an unknown volume.
func (k *Keyring) Versions(id fsapi.VolumeID) []Version {
	if v := k.state.Load().volumes[id]; v != nil {
		return v.versions()
	}
	return nil
}

func (v *volume) versions() (list []Version) {
	for _, d := range v.data {
		list = append(list, Version{d.version, d.created})
	}
	return list
}

func (s *state) volume(id fsapi.VolumeID) (*volume, error) {
	if v, ok := s.volumes[id]; ok {
		return v, nil
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "keyring: volume %d has no keys", id)
}

// ids returns the volume IDs in ascending order.
func (s *state) ids() []fsapi.VolumeID {
	return slices.Sorted(maps.Keys(s.volumes))
}

func (s *state) wipe() {
	clear(s.store)
	clear(s.masters)
	for _, v := range s.volumes {
		v.wipe()
	}
}

func (v *volume) wipe() {
	clear(v.id)
	for _, d := range v.data {
		clear(d.key)
	}
}

// wrapIO wraps a file system error with its fsapi.Kind. It returns nil for nil.
func wrapIO(err error, what string) error {
	kind := fsapi.IO
	switch {
	case errors.Is(err, fs.ErrNotExist):
		kind = fsapi.NotExist
	case errors.Is(err, fs.ErrExist):
		kind = fsapi.Exist
	case errors.Is(err, fs.ErrPermission):
		kind = fsapi.Access
	case errors.Is(err, errNoSpace):
		kind = fsapi.NoSpace
	}
	return fsapi.Wrap(kind, err, what)
}

// readFile reads at most limit+1 bytes, so that the caller can detect a file that is too large.
func readFile(fsys osfs.FS, path string, limit int64) ([]byte, error) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// replace writes a file with mode 0600, atomically and durably.
func replace(fsys osfs.FS, path string, data []byte) error {
	return osfs.ReplaceFile(fsys, path, data, 0o600)
}

// rename moves a file durably within its directory.
func rename(fsys osfs.FS, from, to string) error {
	if err := fsys.Rename(from, to); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(to))
}
