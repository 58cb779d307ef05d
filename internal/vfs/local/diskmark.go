package local

import (
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// Clients know a disk by its name, so a file that takes the name of an exclusive disk becomes exclusive (D25). That can
// take two steps: mv from another file system deletes its target first. So disk.Dir remembers the name in between.

const (
	// vacatedXattr, on disk.Dir, lists the names that exclusive disks have left, oldest first and separated by slashes.
	vacatedXattr = "trusted.strake.disk.vacated"
	// maxVacatedNames keeps that list within fsapi.MaxXattr.
	maxVacatedNames = fsapi.MaxXattr / (fsapi.MaxName + 1)
)

// passOnExclusiveMarks applies that rule to the names that the transaction has changed. The NBD commands are exempt: they
// say what they want.
func (x *txOp) passOnExclusiveMarks() error {
	dir := x.m.changedDiskDir()
	if dir == nil {
		return nil
	}
	stored, err := x.tx.Xattr(dir.Ino, vacatedXattr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	vacated := strings.FieldsFunc(string(stored), func(r rune) bool { return r == '/' })
	if vacated, err = x.addVacatedNames(dir, vacated); err != nil {
		return err
	}
	if vacated, err = x.markSuccessors(dir, vacated); err != nil {
		return err
	}
	value := strings.Join(vacated[max(len(vacated)-maxVacatedNames, 0):], "/")
	if value == string(stored) {
		return nil
	}
	err = x.tx.SetXattrRetained(dir, vacatedXattr, []byte(value))
	if errors.Is(err, fsapi.Quota) { // deleting must stay possible
		return nil
	}
	return err
}

// changedDiskDir returns disk.Dir if the transaction has changed it, or else nil.
func (m *mutation) changedDiskDir() *meta.Inode {
	for _, u := range m.uses {
		if u.isDiskDir() && u.isChanged() && u.in.Nlink > 0 {
			return u.in
		}
	}
	return nil
}

// addVacatedNames returns vacated with the names in dir that exclusive disks have left in the transaction.
func (x *txOp) addVacatedNames(dir *meta.Inode, vacated []string) ([]string, error) {
	for _, c := range x.m.events {
		var name string
		switch {
		case c.Kind == fsapi.ChangeRemove && c.Dir == dir.Ino:
			name = c.Name
		case c.Kind == fsapi.ChangeRename && c.FromDir == dir.Ino:
			name = c.From
		default:
			continue
		}
		vacated = slices.DeleteFunc(vacated, func(s string) bool { return s == name })
		switch _, err := x.tx.Xattr(c.Ino, disk.ExclusiveXattr); { // a deleted inode has its attributes until it is reclaimed
		case errors.Is(err, fsapi.NoAttr):
		case err != nil:
			return nil, err
		case !disk.IsDoor(x.c):
			vacated = append(vacated, name)
		}
	}
	return vacated, nil
}

// markSuccessors makes the files exclusive that have got vacated names in the transaction. It returns the other names.
func (x *txOp) markSuccessors(dir *meta.Inode, vacated []string) ([]string, error) {
	for _, c := range x.m.events {
		i := slices.Index(vacated, c.Name)
		if c.Dir != dir.Ino || i < 0 {
			continue
		}
		in, err := x.lookup(dir, c.Name)
		if err != nil {
			return nil, err
		}
		if in == nil || in.Type != fsapi.TypeRegular {
			continue
		}
		vacated = slices.Delete(vacated, i, i+1)
		if disk.IsDoor(x.c) {
			continue
		}
		if err := x.tx.SetXattrRetained(in, disk.ExclusiveXattr, []byte("1")); err != nil {
			return nil, err
		}
		if err := x.storeInode(in, fsapi.ChangeAttr); err != nil {
			return nil, err
		}
	}
	return vacated, nil
}
