package meta

import (
	"math"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Retention returns a file's WORM retention and legal hold, or zero if it has neither.
func (tx *Tx) Retention(in *Inode) (policy.Retained, error) {
	if in.Flags&HasRetention == 0 {
		return policy.Retained{}, nil
	}
	key := xattrKey(nil, tx.vol, in.Ino, fsapi.RetentionXattr)
	v, ok, err := tx.r.Get(key)
	if err != nil {
		return policy.Retained{}, err
	}
	if !ok {
		return policy.Retained{}, corrupt(key, "the inode is flagged as retained, but its retention record is missing")
	}
	r, err := policy.ParseRetained(string(v))
	if err != nil {
		err = corrupt(key, "bad retention")
	}
	return r, err
}

// CheckMutable returns fsapi.Immutable if an inode is under retention or legal hold.
func (tx *Tx) CheckMutable(in *Inode) error {
	r, err := tx.Retention(in)
	if err != nil || in.Flags&HasRetention == 0 || !r.Active(tx.s.Ages().Earliest()) {
		return err
	}
	return errRetained(in.Ino, r)
}

func errRetained(ino fsapi.Ino, r policy.Retained) error {
	return fsapi.Errorf(fsapi.Immutable, "inode %d is under %s", ino, protectionText(r))
}

func protectionText(r policy.Retained) string {
	if r.Hold {
		return "legal hold"
	}
	return string(r.Mode) + " retention until " + r.Until.Format(time.RFC3339)
}

// SetRetention sets a file's retention, updates its ctime and stores it. An active retention can only be extended:
// SetRetention returns fsapi.Immutable if r ends sooner or has a weaker mode, except that override bypasses governance
// mode. A legal hold can always be set or released; the caller checks permissions.
func (tx *Tx) SetRetention(in *Inode, r policy.Retained, override bool) error {
	switch err := tx.checkWritable(); {
	case err != nil:
		return err
	case in.Type != fsapi.TypeRegular || in.Nlink == 0:
		return fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file with a name: it cannot be under retention", in.Ino)
	}
	old, err := tx.Retention(in)
	if err != nil {
		return err
	}
	if err := tx.s.checkRetentionChange(in.Ino, old, r, override); err != nil {
		return err
	}
	if in.Flags&HasRetention != 0 {
		tx.w.Delete(retentionKey(tx.vol, old, in.Ino))
	}
	key := xattrKey(nil, tx.vol, in.Ino, fsapi.RetentionXattr)
	if r == (policy.Retained{}) {
		if in.Flags&HasRetention == 0 {
			return nil
		}
		tx.w.Delete(key)
		in.Flags &^= HasRetention
		if err := tx.updateXattrFlag(in); err != nil {
			return err
		}
	} else {
		if err := tx.markRetained(in.Ino, 0); err != nil {
			return err
		}
		tx.w.Put(key, []byte(r.String()))
		tx.w.Put(retentionKey(tx.vol, r, in.Ino), nil)
		in.Flags |= HasRetention | HasXattr
	}
	tx.w.Put(namedKey(tabSetting, retentionClockSetting), putUint(nil, uint64(tx.s.RetentionNow().UnixNano())))
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

func (s *Store) checkRetentionChange(ino fsapi.Ino, old, r policy.Retained, override bool) error {
	if !old.Timed(s.Ages().Earliest()) {
		return nil
	}
	longer := !r.Until.Before(old.Until)
	switch {
	case old.Mode == policy.Compliance && (r.Mode != policy.Compliance || !longer):
		return errRetained(ino, policy.Retained{Mode: old.Mode, Until: old.Until})
	case old.Mode == policy.Governance && !override && (r.Mode == "" || !longer):
		return errRetained(ino, policy.Retained{Mode: old.Mode, Until: old.Until})
	}
	return nil
}

// retentionKey returns a file's key in the retention index, which is ordered by expiry. Legal holds sort last.
func retentionKey(vol fsapi.VolumeID, r policy.Retained, ino fsapi.Ino) []byte {
	until := uint64(0)
	if r.Mode != "" {
		until = uint64(max(r.Until.UnixNano(), 0))
	}
	if r.Hold {
		until = math.MaxUint64
	}
	return be64(be64(volKey(nil, tabRetention, vol), until), uint64(ino))
}

const retentionKeyLen = volKeyLen + 16

// unindexRetention removes a deleted inode from the retention index.
func (tx *Tx) unindexRetention(in *Inode) error {
	if in.Flags&HasRetention == 0 {
		return nil
	}
	r, err := tx.Retention(in)
	if err == nil {
		tx.w.Delete(retentionKey(tx.vol, r, in.Ino))
	}
	return err
}

// updateXattrFlag clears HasXattr if the inode has no xattrs left.
func (tx *Tx) updateXattrFlag(in *Inode) error {
	left, err := hasPrefix(tx.peek, inoKey(nil, tabXattr, tx.vol, in.Ino))
	if err == nil && !left {
		in.Flags &^= HasXattr
	}
	return err
}

// retainedRange returns the key range of a volume's unexpired retentions.
func (s *Store) retainedRange(vol fsapi.VolumeID) (from, to []byte) {
	from = be64(volKey(nil, tabRetention, vol), uint64(s.Ages().Earliest().UnixNano())+1)
	return from, prefixEnd(nil, from[:volKeyLen])
}

// firstRetained returns the retained file that expires first, or 0 if there is none.
func (s *Store) firstRetained(r kv.Reader, vol fsapi.VolumeID) (found fsapi.Ino, err error) {
	from, to := s.retainedRange(vol)
	err = r.Scan(from, to, func(k, _ []byte) (bool, error) {
		if len(k) != retentionKeyLen {
			return false, corrupt(k, "bad key")
		}
		found = fsapi.Ino(keyU64(k, volKeyLen+8))
		return false, nil
	})
	return found, err
}

// AutoCommit queues a file that its policy will put under retention after a grace period.
type AutoCommit struct {
	Ino fsapi.Ino
	Due time.Time // by age.Reading.Trusted
}

// AddAutoCommit queues a file.
func (tx *Tx) AddAutoCommit(c AutoCommit) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	tx.w.Put(commitKey(tx.vol, c), nil)
	return nil
}

// DropAutoCommit removes a file from the queue.
func (tx *Tx) DropAutoCommit(c AutoCommit) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	tx.w.Delete(commitKey(tx.vol, c))
	return nil
}

func commitKey(vol fsapi.VolumeID, c AutoCommit) []byte {
	return be64(be64(volKey(nil, tabAutoCommit, vol), uint64(max(c.Due.UnixNano(), 0))), uint64(c.Ino))
}

// DueAutoCommits returns up to limit queued files that are due from since until by, earliest first. since may be zero.
func (tx *Tx) DueAutoCommits(since, by time.Time, limit int) ([]AutoCommit, error) {
	if limit <= 0 {
		return nil, nil
	}
	var list []AutoCommit
	from := volKey(nil, tabAutoCommit, tx.vol)
	if !since.IsZero() {
		from = be64(from, uint64(since.UnixNano()))
	}
	to := be64(volKey(nil, tabAutoCommit, tx.vol), uint64(max(by.UnixNano(), 0))+1)
	err := tx.r.Scan(from, to, func(k, _ []byte) (bool, error) {
		if len(k) != retentionKeyLen {
			return false, corrupt(k, "bad key")
		}
		list = append(list, AutoCommit{Due: timeOf(int64(keyU64(k, volKeyLen))), Ino: fsapi.Ino(keyU64(k, volKeyLen+8))})
		return len(list) < limit, nil
	})
	return list, err
}
