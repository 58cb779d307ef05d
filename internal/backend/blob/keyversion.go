package blob

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// keyVersionUsage tracks which data key versions batches seal with, so that key rotation never retires a version that
// is still in use. Safe for concurrent use.
type keyVersionUsage struct {
	mu   sync.Mutex
	open map[versionName]int       // number of open batches; guarded by mu
	last map[versionName]time.Time // when the last one ended; guarded by mu
}

type versionName struct {
	volume  fsapi.VolumeID
	version fsapi.KeyVersion
}

// pinKeyVersion selects the batch's key version and registers it until the batch ends. Both happen under one lock, so
// that OldKeysIdle misses no batch.
func (b *Batch) pinKeyVersion() error {
	v := &b.store.versions
	v.mu.Lock()
	defer v.mu.Unlock()
	var err error
	if b.keyVersion, b.cipher, err = b.store.o.Keys.Current(b.vol); err != nil {
		return err
	}
	v.open[versionName{b.vol, b.keyVersion}]++
	b.keyPinned = true
	return nil
}

// unpinKeyVersion undoes pinKeyVersion. It is idempotent.
func (b *Batch) unpinKeyVersion() {
	v := &b.store.versions
	v.mu.Lock()
	defer v.mu.Unlock()
	if !b.keyPinned {
		return
	}
	b.keyPinned = false
	n := versionName{b.vol, b.keyVersion}
	v.last[n] = b.store.o.Clock.Now()
	if v.open[n]--; v.open[n] == 0 {
		delete(v.open, n)
	}
}

// OldKeysIdle reports whether no open batch of a volume uses a key version below v, and when the last one ended (zero
// if there was none since New). That batch's caller may still be recording its frames. REQUIRES that v is current.
func (s *Store) OldKeysIdle(vol fsapi.VolumeID, v fsapi.KeyVersion) (since time.Time, idle bool) {
	s.versions.mu.Lock()
	defer s.versions.mu.Unlock()
	for n := range s.versions.open {
		if n.volume == vol && n.version < v {
			return time.Time{}, false
		}
	}
	for n, t := range s.versions.last {
		if n.volume == vol && n.version < v && t.After(since) {
			since = t
		}
	}
	return since, true
}

// FrameKeyVersion returns the key version of a frame, or 0 if it is not encrypted. It returns fsapi.Corrupt for a bad header.
func FrameKeyVersion(sealed []byte) (fsapi.KeyVersion, error) {
	h, err := frame.Parse(sealed)
	return h.Key, err
}

// Reseal re-encrypts an inline frame with the volume's current data key, without modifying sealed. ok is false if the
// frame already uses that key. It returns fsapi.Corrupt if the frame does not verify.
func (s *Store) Reseal(vol fsapi.VolumeID, id fsapi.ChunkID, sealed []byte) (fresh []byte, ok bool, err error) {
	h, err := frame.Parse(sealed)
	if err != nil {
		return nil, false, fsapi.Wrap(fsapi.Corrupt, err, "inline frame of chunk "+id.String())
	}
	version, cipher, err := s.o.Keys.Current(vol)
	if err != nil || h.Key >= version && h.Cipher == cipher {
		return nil, false, err
	}
	if _, err := parseFrame(sealed, len(sealed), expectedFrame{vol, h.Segment, id, h.Len}); err != nil {
		return nil, false, fsapi.Wrap(fsapi.Corrupt, err, "inline frame of chunk "+id.String())
	}
	k, err := s.keys.get(keyName{h.Segment, vol, h.Key, h.Cipher})
	if err != nil {
		return nil, false, err
	}
	scratch := append([]byte(nil), sealed...) // opened in place
	body, err := k.OpenUndivided(scratch, &h)
	if err != nil {
		return nil, false, fsapi.Wrap(fsapi.Corrupt, err, "inline frame of chunk "+id.String())
	}
	return s.resealBody(h, version, cipher, body)
}

// resealBody seals an opened body as the next journal frame of this process.
func (s *Store) resealBody(h frame.Header, version fsapi.KeyVersion, cipher fsapi.Cipher, body frame.Body) ([]byte, bool, error) {
	n := body.FrameSize(cipher)
	loc, err := s.journal.nextLocation(n)
	if err != nil {
		return nil, false, err
	}
	k, err := s.keys.get(keyName{loc.Segment, h.Volume, version, cipher})
	if err != nil {
		return nil, false, err
	}
	fresh := make([]byte, n)
	next := frame.Header{Volume: h.Volume, Key: version, Index: loc.Offset, Len: h.Len, Segment: loc.Segment, Chunk: h.Chunk}
	k.Seal(fresh, &next, loc.Offset, &body)
	return fresh, true, nil
}
