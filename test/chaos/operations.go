package chaos

// An operation is a kind of step.
type operation struct {
	name string
	// weight and mistakeWeight are its relative frequency in the two parts of a generated script. An operation without
	// a mistakeWeight needs an exact model of the store, and is skipped once the operator has rewound the metadata.
	weight, mistakeWeight int
	flags                 opFlags
	run                   func(*sim) error
	draw                  func(*generator) args // nil: it has only a seed
}

type opFlags uint8

const (
	killable   opFlags = 1 << iota // the server may be killed during the step
	runsTool                       // the step runs a recovery tool, which may be killed
	pebbleOnly                     // the metadata must be in the data directory
	bucketOnly                     // the metadata must be in a bucket
)

// suits reports whether the operation applies to a store.
func (o operation) suits(store args) bool {
	if store["engine"] == "bucket" {
		return o.flags&pebbleOnly == 0
	}
	return o.flags&bucketOnly == 0
}

func operationNamed(name string) (operation, bool) {
	for _, o := range operations() {
		if o.name == name {
			return o, true
		}
	}
	return operation{}, false
}

// operations is the vocabulary of scripts. Checked-in scripts depend on the names, but not on the order or the weights.
func operations() []operation {
	type g = generator
	return []operation{
		// Clients.
		{"work", 50, 0, killable, (*sim).work, nil},
		{"write", 14, 24, killable, (*sim).writeFile, (*g).newFile},
		{"write-pair", 3, 6, killable, (*sim).writePair, (*g).newFile},
		{"delete", 4, 6, killable, (*sim).deleteFile, (*g).oldFile},
		{"policy", 6, 3, killable, (*sim).setPolicy, (*g).fileAndCopies},
		{"snapshot", 4, 0, 0, (*sim).takeSnapshot, (*g).name},
		{"delete-snapshot", 2, 0, 0, (*sim).deleteSnapshot, (*g).name},
		{"read-snapshot", 2, 0, 0, (*sim).readSnapshot, (*g).name},
		{"copy-snapshot", 3, 0, 0, (*sim).copySnapshot, (*g).name},
		{"revert-to-snapshot", 2, 0, 0, (*sim).revertToSnapshot, (*g).name},
		{"delete-copy", 2, 0, 0, (*sim).deleteCopy, (*g).name},
		{"drop-caches", 2, 0, 0, func(s *sim) error { return s.store.Local.DropCaches(s.ctx) }, nil},
		{"verify", 2, 2, 0, (*sim).verify, nil},

		// Hardware.
		{"fault", 7, 0, 0, (*sim).injectFault, (*g).driveFault},
		{"clear-fault", 9, 0, 0, (*sim).clearFault, (*g).faultyDrive},
		{"rot", 9, 0, 0, (*sim).rot, (*g).rot},
		{"corrupt-writes", 4, 0, 0, (*sim).corruptWrites, (*g).fileAndCopies},
		{"log-outage", 4, 0, killable | pebbleOnly, (*sim).logOutage, nil},
		{"bucket-outage", 8, 0, killable | bucketOnly, (*sim).bucketOutage, nil},
		{"wait", 6, 2, 0, (*sim).wait, (*g).duration},

		// Servers.
		{"restart", 2, 3, 0, (*sim).restart, nil},
		{"failover", 5, 0, bucketOnly, (*sim).failover, nil},
		{"follow", 3, 0, bucketOnly, (*sim).follow, nil},

		// Administration and upkeep.
		{"wipe-drive", 1, 0, 0, (*sim).wipeDrive, (*g).wipe},
		{"set-drive", 4, 0, 0, (*sim).setDriveState, (*g).driveState},
		{"forget-drives", 1, 0, 0, (*sim).forgetWipedDrives, nil},
		{"job", 11, 4, killable, (*sim).runJob, (*g).job},
		{"upkeep", 8, 6, killable, (*sim).upkeep, (*g).duration},
		{"work-with-upkeep", 4, 0, killable, (*sim).workWithUpkeep, nil},
		{"work-with-defrag", 4, 0, killable, (*sim).workWithDefrag, nil},
		{"work-with-rotation", 3, 0, killable, (*sim).workWithRotation, nil},
		{"copy-pending", 6, 0, killable, (*sim).copyPending, nil},
		{"pack", 3, 4, killable, (*sim).pack, nil},
		{"gc", 4, 16, killable, (*sim).gc, (*g).urgency},
		{"sweep", 2, 4, killable, (*sim).sweep, (*g).urgency},
		{"evict", 5, 0, killable, (*sim).evict, (*g).victim},
		{"promote", 2, 0, killable, (*sim).promote, (*g).victim},
		{"tier", 2, 1, killable, (*sim).tier, nil},
		{"rotate-key", 1, 1, 0, (*sim).rotateKey, nil},
		{"reencrypt", 2, 1, killable, (*sim).reencrypt, (*g).urgency},

		// The operator.
		{"mark", 4, 5, 0, (*sim).mark, (*g).newMark},
		{"lose-metadata", 1, 2, runsTool | pebbleOnly, (*sim).loseMetadata, nil},
		{"crash-and-lose-metadata", 0, 3, runsTool | pebbleOnly, (*sim).crashAndLoseMetadata, (*g).newFile},
		{"restore-image", 0, 4, 0, (*sim).restoreImage, (*g).oldMark},
		{"rollback", 0, 6, runsTool | pebbleOnly, (*sim).rollBack, (*g).oldMark},
		{"undo", 0, 5, runsTool, (*sim).undo, nil},
		{"recover-without", 0, 4, runsTool | pebbleOnly, (*sim).recoverWithout, (*g).fileAndDrive},
		{"return-drive", 0, 6, pebbleOnly, (*sim).returnDrives, nil},
		{"take-over", 0, 4, 0, (*sim).takeOverDrive, (*g).lastDrive},
		{"lose-data-dir", 0, 3, bucketOnly, (*sim).loseDataDir, (*g).newFile},
		{"restore-bucket", 0, 4, bucketOnly, (*sim).restoreBucket, (*g).bucketImage},
		{"accept-loss", 0, 7, runsTool | bucketOnly, (*sim).acceptLoss, (*g).newFile},
		{"return-object", 0, 4, bucketOnly, (*sim).returnObjects, nil},
		{"delete-all", 0, 1, 0, (*sim).deleteAll, nil},
		{"swap-drive", 0, 1, 0, (*sim).swapDrive, (*g).swap},
		{"prune-keys", 0, 1, killable, (*sim).pruneKeys, nil},
	}
}
