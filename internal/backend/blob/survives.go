package blob

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// This file describes the drives to package tolerance. Each of the three predicates takes more than the one before.

// DriveStates tells the state and the disk of drives, without I/O. *DriveSet implements it.
type DriveStates interface {
	Drive(id fsapi.DriveID) (drive.Drive, error)
	State(id fsapi.DriveID) drive.State
	Reconciled(id fsapi.DriveID) bool
	WithDiskGroup(i drive.Info) drive.Info
}

// Unreadable takes the drives that cannot be read now.
func Unreadable(set DriveStates) tolerance.Gone {
	return func(id fsapi.DriveID) bool {
		_, err := set.Drive(id)
		return err != nil || !set.State(id).Readable()
	}
}

// Uncounted also takes the drives that may have been rolled back (D17). Reports use it.
func Uncounted(set DriveStates) tolerance.Gone {
	unreadable := Unreadable(set)
	return func(id fsapi.DriveID) bool { return unreadable(id) || !set.Reconciled(id) }
}

// Unreliable also takes suspect drives. No other copy is given up on the strength of these.
func Unreliable(set DriveStates) tolerance.Gone {
	uncounted := Uncounted(set)
	return func(id fsapi.DriveID) bool { return uncounted(id) || set.State(id) == drive.Suspect }
}

// Disks returns the function that names the disk of a drive. All drives on a disk fail together.
func Disks(set DriveStates) func(fsapi.DriveID) string {
	return func(id fsapi.DriveID) string { return diskOf(groupedInfo(set, id)) }
}

// groupedInfo returns a drive's Info with its disk group, or only its id if it is detached.
func groupedInfo(set DriveStates, id fsapi.DriveID) drive.Info {
	if d, err := set.Drive(id); err == nil {
		return set.WithDiskGroup(d.Info())
	}
	return drive.Info{ID: id}
}

// MoveLowers reports whether a segment would tolerate fewer failed disks, nodes, racks or sites if its parts on drive
// from were on drive to.
func MoveLowers(set DriveStates, copies []fsapi.Placement, from, to fsapi.DriveID) bool {
	moved := fsapi.CloneCopies(copies)
	for i := range moved {
		if n := slices.Index(moved[i].Drives, from); n >= 0 {
			moved[i].Drives[n] = to
		}
	}
	for level := range builtinDomains {
		domainOf := func(id fsapi.DriveID) string { return domainKeys(groupedInfo(set, id))[level] }
		if tolerance.Failures(moved, nil, domainOf) < tolerance.Failures(copies, nil, domainOf) {
			return true
		}
	}
	return false
}
