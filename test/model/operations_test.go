//go:build linux

package model

import (
	"slices"
)

// operation is a kind of step.
type operation struct {
	name    string
	feature string   // a story uses some of the features; empty: every story has it
	weight  int      // how often the generator picks it, relative to the others; 0: only where the plot has it, or in testdata
	stores  []string // kinds of store that it applies to; nil: all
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
	anyDoor    = can[door]
)

// operations are all that a story can do.
var operations = []operation{
	{name: "store", run: makeStore},

	{name: "put", weight: 14, door: can[putter], via: anyDoor, draw: drawPut, run: put},
	{name: "create", weight: 14, door: can[creator], via: anyDoor, draw: drawCreate, run: create},
	{name: "patch", weight: 10, door: can[patcher], via: anyDoor, draw: drawPatch, run: patch},
	{name: "truncate", weight: 3, door: can[truncater], via: anyDoor, draw: drawTruncate, run: truncate},
	{name: "punch", weight: 2, door: can[nfs4Door], via: anyDoor, draw: drawPatch, run: punch},
	{name: "remove", weight: 6, door: can[remover], via: anyDoor, draw: drawRemove, run: remove},
	{name: "rename", weight: 10, door: can[renamer], via: anyDoor, draw: drawRename, run: rename},
	{name: "rename-dir", weight: 4, door: can[renamer], via: anyDoor, draw: drawDirs, run: renameDir},
	{name: "read-all", weight: 2, door: can[lister], run: readAll},
	{name: "gc", weight: 2, run: collect},
	{name: "fsck", weight: 1, run: fsck},
	{name: "flush", weight: 2, run: flush},

	{name: "link", feature: "links", weight: 6, door: can[linker], via: anyDoor, draw: drawTwoPaths, run: link},
	{name: "copy", feature: "clones", weight: 8, door: can[copier], via: anyDoor, draw: drawTwoPaths, run: copyFile},
	{name: "clone-dir", feature: "clones", weight: 3, via: anyDoor, draw: drawDirs, run: cloneDir},
	{name: "splice", feature: "clones", weight: 3, door: can[nfs4Door], via: anyDoor, draw: drawSplice, run: splice},
	{name: "disk", feature: "disks", weight: 4, run: createDisk},

	{name: "fragment", feature: "defrag", weight: 4, door: can[patcher], via: anyDoor, draw: drawPatch, run: fragment},
	{name: "defrag", feature: "defrag", weight: 3, run: defrag},

	{name: "policy", feature: "policies", weight: 6, draw: drawPolicy, run: setPolicy},
	{name: "evict", feature: "policies", weight: 2, stores: oneMachine, run: evict},
	{name: "complete", feature: "policies", weight: 4, run: complete},

	{name: "snapshot", feature: "snapshots", weight: 3, draw: drawSnapshot, run: snapshot},
	{name: "snapshot-delete", feature: "snapshots", weight: 1, draw: drawSnapshot, run: deleteSnapshot},
	{name: "snapshot-copy", feature: "snapshots", weight: 4, via: anyDoor, draw: drawFromSnapshot, run: copyFromSnapshot},
	{name: "snapshot-restore", feature: "snapshots", weight: 2, via: can[lister], draw: drawSnapshot, run: restoreSnapshot},

	{name: "trash", feature: "trash", weight: 1, draw: drawHow("off", "24h"), run: setTrash},
	{name: "trash-restore", feature: "trash", weight: 6, via: anyDoor, draw: drawFromTrash, run: restoreTrash},
	{name: "trash-empty", feature: "trash", weight: 1, run: emptyTrash},

	{name: "versioning", feature: "versions", weight: 8, run: enableVersioning},
	{name: "version-put", feature: "versions", weight: 8, via: anyDoor, draw: drawVersionPut, run: putVersion},
	{name: "version-prune", feature: "versions", weight: 2, via: anyDoor, draw: drawVersioned, run: pruneVersions},
	{name: "version-undo", feature: "versions", weight: 2, via: anyDoor, draw: drawVersioned, run: undoVersion},
	{name: "lifecycle", feature: "versions", weight: 1, run: refuseLifecycleDate},

	{name: "quota", feature: "quotas", weight: 3, draw: drawQuota, run: setQuota},
	{name: "create-rename", feature: "quotas", weight: 4, door: can[*mount], via: anyDoor, draw: drawCreateRename, run: createAndRename},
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

	{name: "take-turns", feature: "locks", weight: 2, door: can[opener], via: can[opener], draw: drawRepeated, run: takeTurns},
	{name: "lock-through-restart", feature: "crashes", weight: 1, door: can[nfs4Door], via: can[opener], draw: drawLocked, run: lockThroughRestart},
	{name: "recall", door: can[patcher], via: can[nfs4Door], run: recall},
	{name: "flicker", feature: "locks", weight: 1, door: can[creator], via: can[*mount], draw: drawRepeated, run: flicker},

	{name: "churn", feature: "space", weight: 2, stores: []string{small}, run: churn},
	{name: "fill", feature: "space", weight: 2, stores: []string{small}, run: fill},

	{name: "restart", feature: "crashes", weight: 2, draw: drawNode("kill", "kill", "stop"), run: restart},
	{name: "destroy", feature: "losses", weight: 2, stores: withDrives, draw: drawLoss, run: destroy},
	{name: "lose-machine", feature: "losses", weight: 1, stores: []string{single, small, cloud, bucket}, run: loseMachine},
	{name: "backup", feature: "rollbacks", weight: 3, draw: drawNode("running", "running", "off"), run: backUp},
	{name: "rollback", feature: "rollbacks", weight: 3, draw: drawNode("kill", "stop"), run: rollBack},
	{name: "drive-backup", feature: "rollbacks", weight: 3, stores: oneMachine, draw: drawDrive, run: backUpDrive},
	{name: "drive-rollback", feature: "rollbacks", weight: 3, stores: oneMachine, draw: drawDrive, run: rollBackDrive},
	{name: "clone-machine", feature: "rollbacks", weight: 1, stores: withDrives, draw: drawNode(""), run: cloneMachine},

	{name: "outage", feature: "disasters", weight: 1, stores: withDrives, door: canStore, draw: drawOutage, run: outage},
	{name: "full-disk", feature: "disasters", weight: 1, stores: withDrives, door: can[putter], draw: drawFullDisk, run: fullDisk},
	{name: "wreck", feature: "disasters", stores: withDrives, door: canStore, via: can[lister], draw: drawWreck, run: wreck},
	{name: "recover", feature: "disasters", door: canStore, via: can[lister], draw: drawRecovery, run: recoverStore},
	{name: "add-drive", feature: "disasters", stores: oneMachine, draw: drawHow("", "rebalance"), run: addDrive},
	{name: "add-node", feature: "disasters", stores: []string{cluster}, draw: drawHow("", "rebalance"), run: addNode},
	{name: "old-disk", feature: "disasters", stores: oneMachine, run: returnOldDisk},
	{name: "old-node", feature: "disasters", stores: []string{cluster}, run: returnOldNode},
	{name: "newer-disk", feature: "disasters", stores: []string{single, small}, draw: drawHow(byKit, byRebuild), run: returnNewerDisk},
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

// perform runs a step if its store and its doors fit. A step may leave out via.
func (op operation) perform(w *world, s step) error {
	if !op.appliesTo(w.kind) ||
		op.door != nil && !fits(w.doors[s.door], op.door, s) ||
		s.via != "" && (op.via == nil || !fits(w.doors[s.via], op.via, s)) {
		return errSkip
	}
	return op.run(w, s)
}

// fits reports whether a door has an ability, and reaches the paths of a step.
func fits(d door, able func(door) bool, s step) bool {
	return d != nil && able(d) && d.reaches(s.path) && (s.to == "" || d.reaches(s.to))
}
