package meta

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// baselinePrefix begins the settings that SetBaseline writes. Each is named after the SHA-256 of a key, and holds the
// SHA-256 of its value.
const baselinePrefix = "restore.baseline/"

func baselineKey(key []byte) []byte {
	return namedKey(tabSetting, fmt.Sprintf("%s%x", baselinePrefix, sha256.Sum256(key)))
}

// IsSettingKey reports whether a key is that of a setting whose name has a prefix.
func IsSettingKey(key []byte, prefix string) bool {
	return len(key) > len(prefix) && key[0] == tabSetting && string(key[1:1+len(prefix)]) == prefix
}

// eachSelected calls fn for the drive records, and for the settings that selected accepts.
func eachSelected(ctx context.Context, r kv.Reader, selected func(setting string) bool, fn func(key, value []byte) error) error {
	if err := scanAll(ctx, r, []byte{tabDrive}, fn); err != nil {
		return err
	}
	return scanAll(ctx, r, []byte{tabSetting}, func(k, v []byte) error {
		if !selected(string(k[1:])) {
			return nil
		}
		return fn(k, v)
	})
}

// SetBaseline notes the state of the drive records and the selected settings, so that a later Carry.Settings from this
// metadata can tell which have changed since.
func (s *Store) SetBaseline(ctx context.Context, selected func(setting string) bool) (err error) {
	err = s.updateEach(ctx, namedKey(tabSetting, baselinePrefix), func(w kv.Tx, key []byte) error {
		w.Delete(key)
		return nil
	})
	if err != nil {
		return err
	}
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	return eachSelected(ctx, snap, selected, func(key, value []byte) error {
		sum := sha256.Sum256(value)
		return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			w.Put(baselineKey(key), sum[:])
			return nil
		})
	})
}

// Settings makes the drive records and the selected settings equal to the present ones. With sinceBaseline it does so only
// for those that were added, changed or deleted since SetBaseline; two drives can then have the same name.
func (c Carry) Settings(ctx context.Context, selected func(setting string) bool, sinceBaseline bool) (err error) {
	restored, err := c.To.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restored.Close()) }()
	carry := func(key, _ []byte) error { return c.carryKey(ctx, key, sinceBaseline) }
	if err := eachSelected(ctx, restored, selected, carry); err != nil {
		return err
	}
	return eachSelected(ctx, c.From, selected, carry)
}

func (c Carry) carryKey(ctx context.Context, key []byte, sinceBaseline bool) error {
	value, exists, err := c.From.Get(key)
	if err != nil {
		return err
	}
	value = bytes.Clone(value)
	baseline, existed, err := c.From.Get(baselineKey(key))
	if err != nil {
		return err
	}
	sum := sha256.Sum256(value)
	unchanged := !exists && !existed || exists && bytes.Equal(baseline, sum[:])
	return c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		_, known, err := w.Get(key)
		unknownDrive := IsDriveKey(key) && !known // Locations may lead to it
		switch {
		case err != nil, sinceBaseline && unchanged && !unknownDrive:
		case exists:
			w.Put(key, value)
		default:
			w.Delete(key)
		}
		return err
	})
}

// SettingName returns the name of the setting that a key belongs to.
func SettingName(key []byte) (name string, ok bool) {
	if !IsSettingKey(key, "") {
		return "", false
	}
	return string(key[1:]), true
}

// Conflicts calls fn for each selected setting that differs between the baseline, the present metadata and the restored one, and
// exists in the first two. restored is empty if the restored metadata lacks it. The slices are valid only during the call.
func (c Carry) Conflicts(ctx context.Context, selected func(setting string) bool, fn func(setting string, restored []byte)) error {
	return scanAll(ctx, c.From, []byte{tabSetting}, func(key, present []byte) error {
		name := string(key[1:])
		if !selected(name) {
			return nil
		}
		baseline, existed, err := c.From.Get(baselineKey(key))
		if err != nil || !existed {
			return err
		}
		restored, err := c.To.Setting(ctx, name)
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
		now, then := sha256.Sum256(present), sha256.Sum256(restored)
		if now != then && !bytes.Equal(baseline, now[:]) && !bytes.Equal(baseline, then[:]) {
			fn(name, restored)
		}
		return nil
	})
}

// DirectoryXattrs carries extended attributes of the directories that exist in both states, and were changed after since. For each
// name, merge has a function that returns the new value. nil stands for no attribute, in its arguments too.
func (c Carry) DirectoryXattrs(ctx context.Context, since time.Time, merge map[string]func(restored, present []byte) []byte) error {
	keys := map[string]bool{}
	collect := func(r kv.Reader) error {
		return scanAll(ctx, r, []byte{tabXattr}, func(k, _ []byte) error {
			if len(k) > inoKeyLen && merge[string(k[inoKeyLen:])] != nil {
				keys[string(k)] = true
			}
			return nil
		})
	}
	if err := collect(c.From); err != nil {
		return err
	}
	if err := c.To.engine.View(ctx, collect); err != nil {
		return err
	}
	present := newStore(nil, Options{}) // it only lends its empty caches to the reads of c.From
	for text := range keys {
		key := []byte(text)
		dir, err := present.newReadTx(keyVolume(key), c.From).Inode(keyIno(key))
		if err == nil && dir.Ctime.After(since) {
			err = c.carryXattr(ctx, key, merge[text[inoKeyLen:]])
		}
		if onlyInOne := errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist); err != nil && !onlyInOne {
			return err
		}
	}
	return nil
}

func (c Carry) carryXattr(ctx context.Context, key []byte, merge func(restored, present []byte) []byte) error {
	vol, ino, name := keyVolume(key), keyIno(key), string(key[inoKeyLen:])
	present, _, err := c.From.Get(key)
	if err != nil {
		return err
	}
	_, err = c.To.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) error {
		in, err := tx.Inode(ino)
		if err != nil || in.Type != fsapi.TypeDirectory {
			return err
		}
		restored, _, err := tx.r.Get(key)
		if err != nil {
			return err
		}
		switch next := merge(restored, present); {
		case bytes.Equal(next, restored):
			return nil
		case next == nil:
			return tx.RemoveXattr(in, name)
		default:
			return tx.CopyXattr(in, name, next)
		}
	})
	return err
}

// Volume creates an empty volume with the number of a present one, unless the restored metadata has it. The new volume
// takes v's name, policy and root owner. It returns fsapi.Exist if the name is taken.
func (c Carry) Volume(ctx context.Context, v Volume) error {
	key := inoKey(nil, tabInode, v.ID, fsapi.RootIno)
	present, _, err := getRecord(c.From, key, func(k, val []byte) (inodeValue, error) { return decodeInode(k, val, fsapi.RootIno) })
	if err != nil {
		return err
	}
	root := newRoot(v.Created)
	if present.in != nil {
		root.Uid, root.Gid, root.Mode = present.in.Uid, present.in.Gid, present.in.Mode
	}
	return c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		if _, exists, err := w.Get(volKey(nil, tabVolume, v.ID)); err != nil || exists {
			return err
		}
		if err := reserveVolumeName(w, v.Name, v.ID); err != nil {
			return err
		}
		reserved, err := reservedNumbers(c.From, v.ID)
		if err != nil {
			return err
		}
		w.Put(volKey(nil, tabNumber, v.ID), putUint(nil, max(reserved, firstNumber)))
		w.Put(volKey(nil, tabVolume, v.ID), appendVolume(nil, &volumeRecord{Volume: v}))
		w.Put(key, appendInode(nil, root))
		w.Add(usageKey(nil, v.ID, 0, usageTreeInodes), 1)
		return nil
	})
}
