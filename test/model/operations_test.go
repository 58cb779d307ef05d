//go:build linux

package model

import (
	"cmp"
	"slices"
)

// operation is a kind of step.
type operation struct {
	name    string
	feature string   // a story uses some of the features; empty: every story has it
	weight  int      // how often the generator picks it, relative to the others; 0: only where the plot has it, or in testdata
	stores  []string // kinds of store that it applies to; nil: all
	// anyVolume says that a step may name a volume. Otherwise it runs with the primary one.
	anyVolume bool
	// door and via say which doors can be the step's; nil: it has none.
	door, via func(door) bool
	// draw chooses the other arguments; nil: it has none.
	draw func(*generator, *step)
	// run does the step, changes the model, and compares the two. It returns errSkip if the step
	// does not apply, before it has changed anything.
	run func(*world, step) error
}

var (
	oneMachine = []string{single, small, cloud}
	withDrives = []string{single, small, cloud, cluster}
	withBucket = []string{cloud, bucket}
	anyDoor    = can[door]
)

// operations are all that a story can do.
var operations = []operation{
	{name: "store", run: makeStore},

	{name: "put", weight: 14, door: can[putter], via: anyDoor, draw: drawPut, run: put, anyVolume: true},
	{name: "create", weight: 14, door: can[creator], via: anyDoor, draw: drawCreate, run: create, anyVolume: true},
	{name: "patch", weight: 10, door: can[patcher], via: anyDoor, draw: drawPatch, run: patch, anyVolume: true},
	{name: "truncate", weight: 3, door: can[truncater], via: anyDoor, draw: drawTruncate, run: truncate, anyVolume: true},
	{name: "punch", weight: 2, door: can[nfs4Door], via: anyDoor, draw: drawPatch, run: punch},
	{name: "remove", weight: 6, door: can[remover], via: anyDoor, draw: drawRemove, run: remove, anyVolume: true},
	{name: "rename", weight: 10, door: can[renamer], via: anyDoor, draw: drawRename, run: rename, anyVolume: true},
	{name: "rename-dir", weight: 4, door: can[renamer], via: anyDoor, draw: drawDirs, run: renameDir, anyVolume: true},
	{name: "read-all", weight: 2, door: can[lister], run: readAll, anyVolume: true},
	{name: "gc", weight: 2, run: collect},
	{name: "fsck", weight: 1, run: fsck},
	{name: "flush", weight: 2, run: flush},
	{name: "sync", run: func(w *world, _ step) error { return syncAll(w) }, anyVolume: true},

	{name: "link", feature: "links", weight: 6, door: can[linker], via: anyDoor, draw: drawTwoPaths, run: link, anyVolume: true},
	{name: "copy", feature: "clones", weight: 8, door: can[copier], via: anyDoor, draw: drawTwoPaths, run: copyFile, anyVolume: true},
	{name: "clone-dir", feature: "clones", weight: 3, via: anyDoor, draw: drawDirs, run: cloneDir, anyVolume: true},
	{name: "splice", feature: "clones", weight: 3, door: can[nfs4Door], via: anyDoor, draw: drawSplice, run: splice},
	{name: "disk", feature: "disks", weight: 4, run: createDisk},
	{name: "disk-restart", feature: "disks", run: restartUnderDisk},
	{name: "disk-attached", feature: "disks", run: changeAttachedDisk},
	{name: "disk-writers", feature: "disks", run: attachTwoWriters},
	{name: "move-locked", door: can[opener], run: moveLocked},

	{name: "chmod", feature: "attributes", weight: 5, door: can[chmodder], via: can[attributeReader], draw: drawChmod, run: chmod, anyVolume: true},
	{name: "setxattr", feature: "attributes", weight: 6, door: can[xattrSetter], via: can[xattrSetter], draw: drawSetXattr, run: setXattr, anyVolume: true},
	{name: "removexattr", feature: "attributes", weight: 2, door: can[xattrSetter], via: can[xattrSetter], draw: drawRemoveXattr, run: removeXattr, anyVolume: true},
	{name: "symlink", feature: "attributes", weight: 4, door: can[symlinker], via: can[lister], draw: drawSymlink, run: symlink, anyVolume: true},
	{name: "symlink-rename", feature: "attributes", weight: 2, door: can[symlinker], via: can[lister], draw: drawSymlinkRename, run: renameSymlink, anyVolume: true},
	{name: "symlink-remove", feature: "attributes", weight: 1, door: can[symlinker], via: can[lister], draw: drawOldSymlink, run: removeSymlink, anyVolume: true},

	{name: "dirty-rename", feature: "dirty", weight: 3, door: can[creator], via: can[renamer], draw: drawDirtyTo, run: beforeWriteBack(rename), anyVolume: true},
	{name: "dirty-link", feature: "dirty", weight: 1, door: can[creator], via: can[linker], draw: drawDirtyTo, run: beforeWriteBack(link), anyVolume: true},
	{name: "dirty-copy", feature: "dirty", weight: 2, door: can[creator], via: can[copier], draw: drawDirtyTo, run: beforeWriteBack(copyFile), anyVolume: true},
	{name: "dirty-put", feature: "dirty", weight: 2, door: can[creator], via: can[putter], draw: drawDirty, run: beforeWriteBack(put), anyVolume: true},
	{name: "dirty-truncate", feature: "dirty", weight: 2, door: can[creator], via: can[truncater], draw: drawDirty, run: beforeWriteBack(truncate), anyVolume: true},
	{name: "dirty-chmod", feature: "dirty", weight: 1, door: can[creator], via: can[chmodder], draw: drawDirty, run: beforeWriteBack(chmod), anyVolume: true},
	{name: "dirty-remove", feature: "dirty", weight: 2, door: can[creator], via: can[remover], draw: drawDirty, run: beforeWriteBack(remove), anyVolume: true},
	{name: "dirty-snapshot", feature: "dirty", weight: 1, door: can[creator], via: anyDoor, draw: drawDirtySnapshot, run: snapshotDirty, anyVolume: true},
	{name: "dirty-over-quota", feature: "dirty", weight: 2, door: can[creator], via: can[renamer], draw: drawOverQuota, run: renameIntoFullQuota, anyVolume: true},
	{name: "dirty-chown", feature: "dirty", weight: 1, door: can[creator], draw: drawContent, run: chownIntoFullQuota},

	{name: "race-writes", feature: "races", weight: 3, door: can[patcher], via: can[patcher], draw: drawRaceWrites, run: raceWrites, anyVolume: true},
	{name: "race-names", feature: "races", weight: 3, door: can[lister], via: can[lister], draw: drawRaceNames, run: raceNames, anyVolume: true},

	{name: "volume-create", feature: "volumes", weight: 4, draw: drawNewVolume, run: createVolume},
	{name: "volume-delete", feature: "volumes", weight: 1, draw: drawOldVolume, run: deleteVolume},
	{name: "group-add", feature: "volumes", stores: []string{cluster}, run: addGroup},
	{name: "bucket-create", feature: "volumes", stores: []string{cluster}, draw: func(_ *generator, s *step) { s.name = "bucket" }, run: createBucket},
	{name: "volume-move", feature: "volumes", stores: []string{cluster}, door: canStore, via: can[lister], run: moveVolume, anyVolume: true},
	{name: "group-remove", feature: "volumes", stores: []string{cluster}, run: removeGroup},

	{name: "evacuate", feature: "maintenance", weight: 1, stores: oneMachine, door: canStore, draw: drawHotDrive, run: evacuate},
	{name: "replace-drive", feature: "maintenance", weight: 1, stores: oneMachine, door: canStore, draw: drawHotDrive, run: replaceLiveDrive},
	{name: "stall-scrub", run: stallScrub},

	{name: "fragment", feature: "defrag", weight: 4, door: can[patcher], via: anyDoor, draw: drawPatch, run: fragment},
	{name: "fill-journal", door: can[patcher], run: fillJournal},
	{name: "defrag", feature: "defrag", weight: 3, run: defrag},
	{name: "scrub-sample", run: scrubSample},

	{name: "hold-metadata", stores: []string{cloud}, run: holdMetadata},
	{name: "release-metadata", stores: []string{cloud}, run: releaseMetadata},
	{name: "outrun-bucket", stores: []string{cloud}, run: outrunBucket},
	{name: "keep-only-bucket", stores: []string{cloud}, run: keepOnlyBucket},
	{name: "ack-remote", stores: []string{cloud}, run: ackRemote},
	{name: "flush-remote", stores: []string{cloud}, door: can[creator], run: flushRemote},

	{name: "policy", feature: "policies", weight: 6, draw: drawPolicy, run: setPolicy, anyVolume: true},
	{name: "end-grace", run: endGrace},
	{name: "kept-copies", run: keptCopies},
	{name: "evict", feature: "policies", weight: 2, stores: oneMachine, run: evict, anyVolume: true},
	{name: "complete", feature: "policies", weight: 4, run: complete},

	{name: "snapshot", feature: "snapshots", weight: 3, draw: drawSnapshot, run: snapshot, anyVolume: true},
	{name: "snapshot-delete", feature: "snapshots", weight: 1, draw: drawSnapshot, run: deleteSnapshot, anyVolume: true},
	{name: "snapshot-copy", feature: "snapshots", weight: 4, via: anyDoor, draw: drawFromSnapshot, run: copyFromSnapshot, anyVolume: true},
	{name: "folder-restore", feature: "snapshots", via: can[lister], run: restoreFolder},
	{name: "snapshot-restore", feature: "snapshots", weight: 2, via: can[lister], draw: drawSnapshot, run: restoreSnapshot, anyVolume: true},

	{name: "trash", feature: "trash", weight: 1, draw: drawHow("off", "24h"), run: setTrash, anyVolume: true},
	{name: "trash-restore", feature: "trash", weight: 6, via: anyDoor, draw: drawFromTrash, run: restoreTrash, anyVolume: true},
	{name: "trash-empty", feature: "trash", weight: 1, run: emptyTrash, anyVolume: true},

	{name: "versioning", feature: "versions", weight: 8, run: enableVersioning},
	{name: "version-put", feature: "versions", weight: 8, via: anyDoor, draw: drawVersionPut, run: putVersion},
	{name: "version-prune", feature: "versions", weight: 2, via: anyDoor, draw: drawVersioned, run: pruneVersions},
	{name: "version-undo", feature: "versions", weight: 2, via: anyDoor, draw: drawVersioned, run: undoVersion},
	{name: "lifecycle", feature: "versions", weight: 1, run: refuseLifecycleDate},
	{name: "version-limit", feature: "versions", via: anyDoor, run: limitVersions},
	{name: "version-puts", run: putVersions},
	{name: "version-delete-oldest", run: deleteOldestVersion},
	{name: "foreign-objects", run: putForeignObjects},
	{name: "migrate", via: can[lister], run: migrate},

	{name: "quota", feature: "quotas", weight: 3, draw: drawQuota, run: setQuota, anyVolume: true},
	{name: "chown", feature: "quotas", weight: 2, draw: drawOld, run: chown},
	{name: "user-quota", feature: "quotas", weight: 2, door: can[patcher], via: anyDoor, draw: drawOld, run: exceedUserQuota},
	{name: "retention", feature: "retention", weight: 4, draw: drawRetention, run: setRetention},
	{name: "put-below", feature: "retention", weight: 1, via: anyDoor, draw: drawRetained, run: putBelowRetained},

	{name: "rotate-key", feature: "keys", weight: 1, draw: drawHow("", "prune"), run: rotateKey},
	{name: "passwd", feature: "keys", weight: 1, run: changePassword},
	{name: "kit", feature: "keys", weight: 1, run: saveKit},

	{name: "overwrite", feature: "readers", weight: 3, door: can[putter], via: can[downloader], draw: drawOverwrite, run: overwrite},
	{name: "overtake", feature: "readers", weight: 1, door: can[putter], via: can[downloader], draw: drawHow("", "range", "archive", "link"), run: overtake},

	{name: "grant", feature: "users", weight: 5, draw: drawGrant, run: grant},
	{name: "revoke", feature: "users", weight: 1, draw: drawHow("key", "user", "disable", "policy"), run: revoke},
	{name: "user-read", feature: "users", weight: 3, door: userDoor(anyDoor), draw: drawOld, run: readAsUser},
	{name: "user-put", feature: "users", weight: 3, door: userDoor(can[putter]), via: anyDoor, draw: drawForUser(drawPut), run: asUser(put)},
	{name: "user-create", feature: "users", weight: 2, door: userDoor(can[creator]), via: anyDoor, draw: drawForUser(drawCreate), run: asUser(create)},
	{name: "user-remove", feature: "users", weight: 2, door: userDoor(can[remover]), via: anyDoor, draw: drawForUser(drawRemove), run: asUser(remove)},
	{name: "user-rename", feature: "users", weight: 2, door: userDoor(can[renamer]), via: anyDoor, draw: drawForUser(drawRename), run: asUser(rename)},

	{name: "person-add", feature: sharing, weight: 1, draw: drawPerson, run: addPerson},
	{name: "person-set", feature: sharing, weight: 5, draw: drawPersonChange, run: setPerson},
	{name: "credential-add", feature: sharing, weight: 5, draw: drawCredential, run: addCredential},
	{name: "credential-set", feature: sharing, weight: 4, draw: drawCredentialChange, run: setCredential},
	{name: "share", feature: sharing, weight: 8, draw: drawShare, run: shareFolder},
	{name: "unshare", feature: sharing, weight: 3, draw: drawUnshare, run: unshareFolder},
	{name: "publish", feature: sharing, weight: 6, draw: drawPublish, run: publish},
	{name: "unpublish", feature: sharing, weight: 1, draw: drawUnpublish, run: unpublish},
	{name: "save", feature: sharing, weight: 8, door: sceneDoor(anyDoor), draw: drawSave, run: save},
	{name: "move", feature: sharing, weight: 10, door: sceneDoor(can[renamer]), draw: drawMove, run: move},
	{name: "hard-link", feature: sharing, weight: 4, door: sceneDoor(can[linker]), draw: drawHardLink, run: hardLink},
	{name: "delete", feature: sharing, weight: 6, door: sceneDoor(can[remover]), draw: drawDelete, run: deletePath},
	{name: "undelete", feature: sharing, weight: 5, draw: drawUndelete, run: undelete},
	{name: "scene-snapshot", feature: sharing, weight: 1, draw: drawSnapshot, run: snapshotScene},
	{name: "end-snapshots", feature: sharing, run: endSnapshots},
	{name: "hold-lock", feature: sharing, weight: 2, draw: drawHoldLock, run: holdLock},
	{name: "scene-restart", feature: sharing, draw: drawHow("kill", "stop"), run: restartScene},

	{name: "take-turns", feature: "locks", weight: 2, door: can[opener], via: can[opener], draw: drawRepeated, run: takeTurns, anyVolume: true},
	{name: "lock-through-restart", feature: "crashes", weight: 1, door: can[nfs4Door], via: can[opener], draw: drawLocked, run: lockThroughRestart},
	{name: "mount-through-restart", feature: "crashes", weight: 2, door: can[*mount], via: can[opener], draw: drawMountRestart, run: mountThroughRestart, anyVolume: true},
	{name: "dav-lock", door: can[opener], run: davLock, anyVolume: true},
	{name: "volume-overwrite", door: can[putter], via: can[downloader], run: overwrite, anyVolume: true},
	{name: "recall", door: can[patcher], via: can[nfs4Door], run: recall},
	{name: "flicker", feature: "locks", weight: 1, door: can[creator], via: can[*mount], draw: drawRepeated, run: flicker},

	{name: "churn", feature: "space", weight: 2, stores: []string{small}, run: churn},
	{name: "fill", feature: "space", weight: 2, stores: []string{small}, run: fill},
	{name: "record", feature: "space", weight: 2, stores: []string{small}, draw: drawHow("24h", "24h", "off"), run: record},

	{name: "upgrade", run: upgrade},
	{name: "restart", feature: "crashes", weight: 2, draw: drawNode("kill", "kill", "stop"), run: restart},
	{name: "failover", stores: []string{cluster}, run: failover},
	{name: "destroy", feature: "losses", weight: 2, stores: withDrives, draw: drawLoss, run: destroy},
	{name: "lose-machine", feature: "losses", weight: 1, stores: []string{single, small, cloud, bucket}, run: loseMachine},
	{name: "backup", feature: "rollbacks", weight: 3, draw: drawNode("running", "running", "off"), run: backUp},
	{name: "rollback", feature: "rollbacks", weight: 2, draw: drawNode("kill", "stop"), run: rollBack},
	{name: "undo-rollback", feature: "rollbacks", weight: 1, stores: []string{single, cloud}, draw: drawNode("kill", "stop"), run: undoRollback},
	{name: "undo-cluster-rollback", stores: []string{cluster}, run: undoRollback},
	{name: "drive-backup", feature: "rollbacks", weight: 3, stores: oneMachine, draw: drawDrive, run: backUpDrive},
	{name: "drive-rollback", feature: "rollbacks", weight: 3, stores: oneMachine, draw: drawDrive, run: rollBackDrive},
	{name: "clone-machine", feature: "rollbacks", weight: 1, stores: withDrives, draw: drawNode(""), run: cloneMachine},

	{name: "clock-jump", feature: faults, weight: 4, draw: drawClockJump, run: clockJump},
	{name: "late-client", feature: faults, weight: 3, door: isRemoteMount, draw: drawHow("kill", "kill", "look"), run: lateClient},
	{name: "damage", feature: faults, weight: 8, stores: withDrives, draw: drawDamage, run: damageFile},

	{name: "outage", feature: "disasters", weight: 1, stores: withDrives, door: canStore, draw: drawOutage, run: outage},
	{name: "pull-disk", stores: withDrives, run: pullDisk},
	{name: "crash-in-outage", feature: "disasters", stores: withBucket, door: isOwnMount, run: crashInOutage},
	{name: "bucket-outage", feature: "disasters", weight: 2, stores: withBucket, door: canStore, via: can[lister], draw: drawHow("reset", "503"), run: bucketOutage},
	{name: "bucket-cap", feature: "disasters", weight: 2, stores: withBucket, door: can[putter], run: bucketCap},
	{name: "full-disk", feature: "disasters", weight: 1, stores: withDrives, door: can[putter], draw: drawFullDisk, run: fullDisk},
	{name: "full-nodes", feature: "disasters", stores: []string{cluster}, draw: drawFullDisk, run: fullNodes},
	{name: "slow-node", feature: "disasters", stores: []string{cluster}, door: can[putter], draw: drawFullDisk, run: slowNode},
	{name: "wreck", feature: "disasters", stores: withDrives, door: canStore, via: can[lister], draw: drawWreck, run: wreck},
	{name: "recover", feature: "disasters", door: canStore, via: can[lister], draw: drawRecovery, run: recoverStore},
	{name: "add-drive", feature: "disasters", stores: oneMachine, draw: drawHow("", "rebalance"), run: addDrive},
	{name: "add-node", feature: "disasters", stores: []string{cluster}, draw: drawHow("", "rebalance", "learner"), run: addNode},
	{name: "old-disk", feature: "disasters", stores: oneMachine, run: returnOldDisk},
	{name: "old-node", feature: "disasters", stores: []string{cluster}, run: returnOldNode},
	{name: "newer-disk", feature: "disasters", stores: []string{single, small}, draw: drawHow(byKit, byRebuild), run: returnNewerDisk},
	{name: "laptop-away", stores: oneMachine, door: canStore, run: laptopAway},
	{name: "extract", feature: "extract", draw: drawExtract, run: extract},
}

func operationNamed(name string) (operation, bool) {
	i := slices.IndexFunc(operations, func(op operation) bool { return op.name == name })
	if i < 0 {
		return operation{}, false
	}
	return operations[i], true
}

func (op operation) appliesTo(kind string) bool {
	return op.stores == nil || slices.Contains(op.stores, kind)
}

// perform runs a step in its volume, if its store and its doors fit. A step may leave out via.
func (op operation) perform(w *world, s step) error {
	v := w.volumes[cmp.Or(s.volume, w.volumeName)]
	if v == nil || s.volume != "" && !op.anyVolume || !op.appliesTo(w.kind) || w.inGroup() && !op.runsInGroup() {
		return errSkip
	}
	defer w.use(v)()
	if op.door != nil && !fits(w.doors[s.door], op.door, s) ||
		s.via != "" && (op.via == nil || !fits(w.doors[s.via], op.via, s)) {
		return errSkip
	}
	if op.feature == sharing {
		return performInScene(w, op, s)
	}
	return op.run(w, s)
}

// fits reports whether a door has an ability, and reaches the paths of a step.
func fits(d door, able func(door) bool, s step) bool {
	return d != nil && able(d) && d.reaches(s.path) && (s.to == "" || d.reaches(s.to))
}
