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

	fs   osfs.FS // guarded by change; nil: bound to no file
	path string  // guarded by change
	lock *lock   // guarded by change
	file []byte  // guarded by change: the file as it is now
	last uint64  // guarded by change: the highest generation that may be in the file
	now  func() time.Time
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
	id     []byte    // nil where cipher is CipherNone, as data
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
	l, err := newLock(wraps)
	if err != nil {
		return nil, err
	}
	return createLocked(fsys, path, format, l)
}

func createLocked(fsys osfs.FS, path string, format Format, l *lock) (*Keyring, error) {
	if _, err := fsys.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = fs.ErrExist
		}
		return nil, wrapIO(err, "create keyring "+path)
	}
	k := &Keyring{fs: fsys, path: path, lock: l, now: time.Now}
	s := &state{format: format, store: random(keyLen), volumes: map[fsapi.VolumeID]*volume{}}
	if err := k.commit(s, l); err != nil {
		return nil, err
	}
	return k, nil
}

// OpenWith opens a keyring file with the first of keks that does; changes are
// written back to it. Errors: fsapi.NotExist; fsapi.Unauthorized where none of
// keks opens it; fsapi.IO and fsapi.TimedOut where a KMS that may open it does
// not answer; fsapi.Corrupt where the file is damaged; fsapi.NotSupported where
// another release wrote it.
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
	return k, nil
}

// ParseWith opens a keyring's bytes, as Bytes gave them. It is bound to no file
// and refuses changes with fsapi.ReadOnly until Bind. Errors as OpenWith. data
// may be changed afterwards.
func ParseWith(ctx context.Context, data []byte, keks ...KEK) (*Keyring, error) {
	return parse(data, func(h *header) (*lock, error) { return h.unlock(ctx, keks) })
}

// parse opens a keyring's bytes with the lock that unlock returns, which it then owns.
func parse(data []byte, unlock func(*header) (*lock, error)) (*Keyring, error) {
	data = slices.Clone(data)
	h, err := parseHeader(data)
	if err != nil {
		return nil, err
	}
	l, err := unlock(h)
	if err != nil {
		return nil, err
	}
	s, err := h.open(l)
	if err != nil {
		l.wipe()
		return nil, err
	}
	s.generation = h.generation
	k := &Keyring{lock: l, file: data, last: h.generation, now: time.Now}
	k.state.Store(s)
	return k, nil
}

// Wrappings lists the ways to open a keyring's bytes, without opening them.
// Errors as of Generation.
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
	return describe(k.lock.wraps)
}

// Generation is the generation of a keyring's bytes, which grows with every
// change, read without a password: it tells the newest of several copies.
// fsapi.Corrupt where they are damaged.
func Generation(data []byte) (uint64, error) {
	h, err := parseHeader(data)
	if err != nil {
		return 0, err
	}
	return h.generation, nil
}

// Adopt makes the keyring what another one is, which was read from a newer state of
// the same file and is used up. What was got from this one before stays valid.
func (k *Keyring) Adopt(next *Keyring) {
	k.change.Lock()
	defer k.change.Unlock()
	k.lock, k.file, k.last = next.lock, next.file, next.last
	k.state.Store(next.state.Load())
}

// Bytes is the wrapped file as it is now, for copies on drives: without the
// password or another key it gives nothing away but how it is wrapped. The
// caller owns the slice.
func (k *Keyring) Bytes() []byte {
	k.change.Lock()
	defer k.change.Unlock()
	return slices.Clone(k.file)
}

// Generation grows by one with every change.
func (k *Keyring) Generation() uint64 { return k.state.Load().generation }

// Close wipes the keys. Nothing may be asked of the keyring afterwards, and
// slices that it gave are zero.
func (k *Keyring) Close() error {
	k.change.Lock()
	defer k.change.Unlock()
	k.lock.wipe()
	k.state.Load().wipe()
	return nil
}

// Current is the version and cipher that new frames of a volume are sealed
// with: 0 and CipherNone where the volume is not encrypted. fsapi.NotExist for
// an unknown volume.
func (k *Keyring) Current(vol fsapi.VolumeID) (fsapi.KeyVersion, fsapi.Cipher, error) {
	v, err := k.state.Load().volume(vol)
	if err != nil || v.cipher == fsapi.CipherNone {
		return 0, fsapi.CipherNone, err
	}
	return v.data[len(v.data)-1].version, v.cipher, nil
}

// DataKey is the 32-byte key of one version. fsapi.NotExist for an unknown
// volume or version.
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

// IDKey is the 32-byte key of a volume's chunk ids, or nil where the volume is
// not encrypted. fsapi.NotExist for an unknown volume.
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

// StoreKey is the 32-byte key of what belongs to no volume. Its users derive
// keys of their own from it.
func (k *Keyring) StoreKey() []byte { return k.state.Load().store }

// Volume says what keys a volume has, without the keys.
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

// Versions lists the data keys of one volume, the oldest first; none where the keyring
// does not know it.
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

// ids are the volumes' ids, ascending.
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

// wrapIO gives an error of the file system below its kind.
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

// readFile reads at most limit bytes, and one more to show that there are.
func readFile(fsys osfs.FS, path string, limit int64) ([]byte, error) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// replace sets a file of mode 0600 whole, atomically and durably.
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
