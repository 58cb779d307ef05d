package meta

import (
	"bytes"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Most programs save a file by replacing it, so its inode number does not tell which file of a snapshot it continues.
// Its name does, until it is renamed. A regular file therefore records the names that it leaves, if the newest snapshot
// has a file there. The record is text in formerPathsXattr: see KEYS.md.

// recordFormerName updates the record of a regular file that is about to be renamed. A file without former names
// takes over those of the file that it replaces, which may be nil. The caller stores the inode.
func recordFormerName(tx *Tx, dir *Inode, name string, in, replaced *Inode) error {
	wasThere, err := isFileInNewestSnapshot(tx, dir.Ino, name)
	if err != nil || !wasThere && (replaced == nil || replaced.Type != in.Type || replaced.Flags&HasXattr == 0) {
		return err
	}
	value, err := tx.storedXattr(in.Ino, formerPathsXattr)
	switch {
	case err != nil || !wasThere && value != nil:
		return err
	case wasThere:
		value = fmt.Appendf(value, "%d/%d/%s\x00", tx.s.now().UnixNano(), dir.Ino, name)
		for len(value) > maxFormerPaths {
			_, value, _ = bytes.Cut(value, []byte{0})
		}
	default:
		return InheritFormerNames(tx, in, replaced)
	}
	return putFormerPaths(tx, in, value)
}

// InheritFormerNames gives a new file the record of the one that it replaces in this transaction. The caller stores the inode.
func InheritFormerNames(tx *Tx, in, replaced *Inode) error {
	if replaced.Flags&HasXattr == 0 {
		return nil
	}
	value, err := tx.storedXattr(replaced.Ino, formerPathsXattr)
	if value == nil {
		return err
	}
	return putFormerPaths(tx, in, value)
}

func isFileInNewestSnapshot(tx *Tx, dir fsapi.Ino, name string) (bool, error) {
	if err := tx.readVolume(); err != nil {
		return false, err
	}
	newest := newestLive(tx.volume.snaps)
	if newest < 0 || dir >= tx.volume.snaps[newest].inoLimit {
		return false, nil
	}
	snapshot, err := tx.AtSnapshot(tx.volume.snaps[newest].id)
	if err != nil {
		return false, err
	}
	e, ok, err := snapshot.readDentry(dir, name)
	return ok && e.Type == fsapi.TypeRegular, err
}
