package meta

import (
	"math"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// fileLock is a file's retention as it is stored: the attribute, and the value of its key in the retention index.
type fileLock struct {
	stored policy.Retained
	period age.Period
}

// effective returns the retention with its end moved by the corrections of the date.
func (l fileLock) effective(now age.Reading) policy.Retained {
	r := l.stored
	r.Until = now.End(r.Until, l.period)
	return r
}

// Retention returns a file's WORM retention and legal hold, or zero if it has neither. Until is as age.Reading.End
// returns it, except in a snapshot.
func (tx *Tx) Retention(in *Inode) (policy.Retained, error) {
	if in.Flags&HasRetention == 0 {
		return policy.Retained{}, nil
	}
	l, err := readLock(tx, in)
	return l.effective(tx.s.Ages()), err
}

// readLock returns zero for a file without retention.
func readLock(tx *Tx, in *Inode) (fileLock, error) {
	if in.Flags&HasRetention == 0 {
		return fileLock{}, nil
	}
	key := xattrKey(nil, tx.vol, in.Ino, fsapi.RetentionXattr)
	v, ok, err := tx.r.Get(key)
	if err != nil {
		return fileLock{}, err
	}
	if !ok {
		return fileLock{}, corrupt(key, "the inode is flagged as retained, but its retention record is missing")
	}
	return decodeLock(tx, in.Ino, v)
}

// decodeLock parses a file's retention attribute, and looks up its period.
func decodeLock(tx *Tx, ino fsapi.Ino, attr []byte) (fileLock, error) {
	r, err := policy.ParseRetained(string(attr))
	if err != nil {
		return fileLock{}, corrupt(xattrKey(nil, tx.vol, ino, fsapi.RetentionXattr), "bad retention")
	}
	if r.Mode == "" || tx.inSnapshotView { // snapshots have no retention index
		return fileLock{stored: r}, nil
	}
	v, _, err := tx.r.Get(retentionKey(tx.vol, r, ino))
	return fileLock{r, decodePeriod(v)}, err
}

// CheckMutable returns fsapi.Immutable if an inode is under retention or legal hold.
func (tx *Tx) CheckMutable(in *Inode) error {
	if in.Flags&HasRetention == 0 {
		return nil
	}
	l, err := readLock(tx, in)
	now := tx.s.Ages()
	r := l.effective(now)
	if err != nil || !r.Active(now.Earliest()) {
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
	old, err := readLock(tx, in)
	if err != nil {
		return err
	}
	now := tx.s.Ages()
	next, err := old.change(in.Ino, r, override, now)
	if err != nil {
		return err
	}
	if in.Flags&HasRetention != 0 {
		tx.w.Delete(retentionKey(tx.vol, old.stored, in.Ino))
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
		tx.w.Put(key, []byte(next.stored.String()))
		tx.w.Put(retentionKey(tx.vol, next.stored, in.Ino), encodePeriod(next.period))
		in.Flags |= HasRetention | HasXattr
	}
	tx.w.Put(namedKey(tabSetting, retentionClockSetting), putUint(nil, uint64(now.Start().UnixNano())))
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

// change returns the lock that setting r results in, or fsapi.Immutable.
func (l fileLock) change(ino fsapi.Ino, r policy.Retained, override bool, now age.Reading) (fileLock, error) {
	if end := now.Bound(r.Period, r.Until); end.After(l.stored.Until) {
		r.Until = end
	}
	old, next := l.effective(now), fileLock{r, now.Begin(r.Period, r.Until)}
	// A change through the attribute cannot say SameEnd, and must not make a jump of years permanent either.
	sameEnd := r.SameEnd || old.Until.Sub(l.stored.Until) > age.MaxLead
	if r.Mode != "" && r.Period == 0 && (sameEnd && r.Until.Equal(old.Until) || r.Until.Equal(l.stored.Until)) {
		next.stored.Until, next.period = l.stored.Until, l.period
	}
	// The stored ends count too, because a jump of the date may be taken back.
	longer := !next.effective(now).Until.Before(old.Until) && !next.stored.Until.Before(l.stored.Until)
	switch {
	case !old.Timed(now.Earliest()):
	case old.Mode == policy.Compliance && (r.Mode != policy.Compliance || !longer),
		old.Mode == policy.Governance && !override && (r.Mode == "" || !longer):
		return l, errRetained(ino, policy.Retained{Mode: old.Mode, Until: old.Until})
	case longer && r.Mode != "" && r.Period == 0: // the later date may turn out to lie within the period
		next.period = l.period.Rebase(l.stored.Until, next.stored.Until)
	}
	return next, nil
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
	l, err := readLock(tx, in)
	if err == nil {
		tx.w.Delete(retentionKey(tx.vol, l.stored, in.Ino))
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

// legalHoldPeriod stands in for the unlimited duration of a legal hold.
const legalHoldPeriod = 100 * 365 * 24 * time.Hour

// retentionEntry is an entry of the retention index.
type retentionEntry struct {
	key    []byte // valid during the scan's callback
	ino    fsapi.Ino
	until  time.Time     // as stored
	left   time.Duration // see age.Reading.Left
	active bool
}

// scanRetention calls fn for a volume's retention index, from the key from (nil: the first), until fn returns false. It
// cannot seek past the stored dates that are over, because a correction of the date may have moved any of them.
func (s *Store) scanRetention(r kv.Reader, vol fsapi.VolumeID, from []byte, fn func(retentionEntry) (bool, error)) error {
	now, all := s.Ages(), volKey(nil, tabRetention, vol)
	if from == nil {
		from = all
	}
	return r.Scan(from, prefixEnd(nil, all), func(k, v []byte) (bool, error) {
		if len(k) != retentionKeyLen {
			return false, corrupt(k, "bad key")
		}
		until := now.Earliest().Add(legalHoldPeriod)
		if end := keyU64(k, volKeyLen); end <= math.MaxInt64 {
			until = timeOf(int64(end))
		}
		p := decodePeriod(v)
		return fn(retentionEntry{k, fsapi.Ino(keyU64(k, volKeyLen+8)), until, now.Left(until, p), now.End(until, p).After(now.Earliest())})
	})
}

// firstRetained returns the retained file with the earliest stored end, or 0 if there is none.
func (s *Store) firstRetained(r kv.Reader, vol fsapi.VolumeID) (found fsapi.Ino, err error) {
	err = s.scanRetention(r, vol, nil, func(e retentionEntry) (bool, error) {
		if e.active {
			found = e.ino
		}
		return !e.active, nil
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
