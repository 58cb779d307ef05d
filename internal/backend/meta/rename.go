package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// Rename moves in from from/fromName to to/toName; from and to may be the same. victim is the inode now at to/toName,
// or nil. It is unlinked according to mode or, with exchange, moved to the old name. As in POSIX, nothing happens if
// both names refer to the same inode.
//
// The caller must have checked types and cycles. Rename returns fsapi.NotEmpty if it would replace a non-empty directory,
// and the errors of moveBetweenQuotas.
func (tx *Tx) Rename(from *Inode, fromName string, in *Inode, to *Inode, toName string, victim *Inode, exchange bool, mode UnlinkMode) error {
	if from.Ino == to.Ino {
		to = from
	}
	if victim != nil && victim.Ino == in.Ino || from == to && fromName == toName {
		return nil
	}
	if err := tx.checkRename(from, fromName, in, to, toName, victim, exchange); err != nil {
		return err
	}
	if err := tx.checkTopLevelName(to, toName, in.Type); err != nil {
		return err
	}
	if exchange {
		if err := tx.checkTopLevelName(from, fromName, victim.Type); err != nil {
			return err
		}
	}
	if in.Type == fsapi.TypeRegular && !exchange {
		if err := recordFormerName(tx, from, fromName, in, victim); err != nil {
			return err
		}
	}
	if err := tx.retireCookie(from.Ino, fromName, in); err != nil {
		return err
	}
	if victim != nil {
		if err := tx.retireCookie(to.Ino, toName, victim); err != nil {
			return err
		}
	}
	if victim != nil && !exchange {
		if err := tx.dropName(to, toName, victim, mode); err != nil {
			return err
		}
		tx.emitChange(fsapi.ChangeRemove, victim, to.Ino, toName)
	}
	if err := tx.moveBetweenQuotas(from, fromName, in, to); err != nil {
		return err
	}
	if exchange {
		if err := tx.moveBetweenQuotas(to, toName, victim, from); err != nil {
			return err
		}
		if err := tx.moveName(to, toName, victim, from, fromName); err != nil {
			return err
		}
	} else {
		tx.deleteDentry(from.Ino, fromName)
	}
	if err := tx.moveName(from, fromName, in, to, toName); err != nil {
		return err
	}
	if from != to {
		tx.touchDir(from)
	}
	tx.touchDir(to)
	tx.emitRename(in, from.Ino, fromName, to.Ino, toName)
	if exchange {
		tx.emitRename(victim, to.Ino, toName, from.Ino, fromName)
	}
	return nil
}

func (tx *Tx) checkRename(from *Inode, fromName string, in, to *Inode, toName string, victim *Inode, exchange bool) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := tx.checkIsNameOf(from.Ino, fromName, in); err != nil {
		return err
	}
	if err := tx.checkMovable(in, to); err != nil {
		return err
	}
	if victim != nil {
		err := tx.CheckMutable(victim)
		if err == nil && exchange {
			err = tx.checkMovable(victim, from)
		}
		if err != nil {
			return err
		}
	}
	switch {
	case victim != nil:
		if err := tx.checkIsNameOf(to.Ino, toName, victim); err != nil {
			return err
		}
	case exchange:
		return &missingName{to.Ino, toName}
	default:
		if err := tx.checkNewName(to, toName); err != nil {
			return err
		}
	}
	grows := in.Type == fsapi.TypeDirectory && (victim == nil || victim.Type != fsapi.TypeDirectory)
	if grows && from != to && to.Nlink >= fsapi.MaxLinks {
		return fsapi.Errorf(fsapi.TooManyLinks, "directory %d holds %d directories already", to.Ino, to.Nlink-2)
	}
	if err := tx.checkMoveDepth(from, in, to); err != nil || !exchange {
		return err
	}
	return tx.checkMoveDepth(to, victim, from)
}

// moveName writes the new dentry and moves the indexes and usage. The caller removes the old dentry and stores both
// directories.
func (tx *Tx) moveName(from *Inode, fromName string, in, to *Inode, toName string) error {
	cookie, err := tx.allocNumber()
	if err != nil {
		return err
	}
	if err := tx.recheckCopiesAfterMove(in, from.Ino, to.Ino); err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		if err := recordMove(tx, in); err != nil {
			return err
		}
	}
	tx.touchCtime(in)
	if in.Type == fsapi.TypeDirectory && from != to {
		left, entered, err := tx.crossedQuotas(from.Ino, to.Ino)
		if err != nil {
			return err
		}
		if len(left)+len(entered) > 0 {
			defer tx.invalidateInheritance() // once it has its new parent
		}
		tx.dropSubdir(from, in)
		tx.putSubdir(to, in)
		tx.inheritanceChanged()
	}
	primary := in.Parent == from.Ino && in.Name == fromName
	if in.embedded {
		tx.embedInode(in, to.Ino, toName, cookie)
	} else {
		tx.deleteLink(in.Ino, from.Ino, fromName)
		tx.putLink(in.Ino, to.Ino, toName)
		tx.putLinkDentry(to.Ino, toName, in, cookie)
		if primary {
			in.Parent, in.Name = to.Ino, toName
		}
		tx.putInode(in)
	}
	if !primary || from == to {
		return nil
	}
	if err := tx.acct.chargeDir(from.Ino, -in.Used, -1); err != nil {
		return err
	}
	return tx.acct.chargeDir(to.Ino, in.Used, 1)
}
