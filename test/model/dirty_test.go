//go:build linux

package model

import (
	"errors"

	"github.com/strakefs/strake/internal/core/api"
)

// beforeWriteBack returns an operation that writes s.path through s.door without fsync, and at once runs another
// operation on it through s.via. Nothing reads the file in between, because that could flush it. If the machine is so
// slow that write-back comes first, the same results are expected.
func beforeWriteBack(run func(*world, step) error) func(*world, step) error {
	return func(w *world, s step) error {
		if s.via == "" || s.path == s.to || w.retained(s.path) || w.files[s.to] != nil {
			return errSkip
		}
		if err := look(w, s.via, s.path); err != nil { // connects the door, and fills its caches
			return err
		}
		if err := create(w, step{door: s.door, path: s.path, size: s.size, salt: s.salt}); err != nil {
			return err
		}
		next := s
		next.door, next.via, next.size, next.salt = s.via, "", s.size/2, s.salt+1
		if err := run(w, next); err != nil && !errors.Is(err, errSkip) {
			return err
		}
		paths := except([]string{s.path, s.to}, "")
		// Write-back must neither fail nor undo the second operation.
		return errors.Join(look(w, s.via, paths...), flush(w, s), look(w, s.door, paths...))
	}
}

// renameIntoFullQuota moves a newly written file to s.to in quotaDir, whose quota is too small for it during the step.
func renameIntoFullQuota(w *world, s step) error {
	before := step{size: w.quota}
	if err := setQuota(w, step{size: s.size / 2}); err != nil {
		return err
	}
	err := beforeWriteBack(rename)(w, s)
	if restoreErr := setQuota(w, before); restoreErr != nil {
		return restoreErr
	}
	return err
}

// chownIntoFullQuota gives a newly written file to an owner whose quota is too small for it. That must fail.
func chownIntoFullQuota(w *world, s step) error {
	const name = inboxDir + "/f"
	data := content(s.salt, s.size)
	if err := errors.Join(w.mkdirAll(inboxDir), setUserQuota(w, int64(s.size/2))); err != nil {
		return err
	}
	awaitOwnerUsage(w)
	if err := w.doors[s.door].(creator).create(name, data, false); err != nil {
		return err
	}
	if err := w.batch(api.BatchOp{Op: "setattr", Path: name, Uid: new(uint32(quotaUID))}); !isOverQuota(err) {
		return violated("quota", "a chown beyond the new owner's quota must be refused: %v", err)
	}
	return errors.Join(setUserQuota(w, noLimit), flush(w, s), checkStored(w, name, data), removeTree(w, inboxDir))
}

// snapshotDirty takes the snapshot s.name, which must contain a write that nobody has synced.
func snapshotDirty(w *world, s step) error {
	if _, exists := w.snapshots[s.name]; exists {
		return errSkip
	}
	if err := beforeWriteBack(snapshot)(w, s); err != nil {
		return err
	}
	return compare(restDoor{w}, "rest", snapshotsDir+s.name+s.path, w.files[s.path])
}
