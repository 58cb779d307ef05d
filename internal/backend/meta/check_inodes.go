package meta

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This part of fsck checks that link counts, flags and indexes agree with the inodes. An inode with one name is
// embedded in its dentry; any other is standalone. The ledger counts usage by user and group, and of attributes
// (ledger.go).

// checkInodes verifies every record of the inode table, and sums the volume's usage for later stages.
func (c *volumeCheck) checkInodes() error {
	if err := c.beginLedger(); err != nil {
		return err
	}
	return c.scanTable(tabInode, inoKeyLen, func(k, v []byte) error {
		ino := keyIno(k)
		p, err := decodeInode(k, v, ino)
		if err != nil {
			return c.reportCorrupt(err)
		}
		in := p.in
		if in == nil {
			if in, err = c.resolvePointer(k, ino, p); err != nil || in == nil {
				return err
			}
		} else if err := c.checkStandalone(in); err != nil {
			return err
		}
		c.usage.Bytes += in.Used
		c.usage.Inodes++
		if in.Type == fsapi.TypeDirectory && in.Nlink > 0 {
			c.dirs++
		}
		return cmp.Or(c.checkInodeRecords(in), c.addToLedgerSums(in))
	})
}

// resolvePointer returns the inode embedded in the dentry that p points to. It reports a dangling pointer and returns nil.
func (c *volumeCheck) resolvePointer(k []byte, ino fsapi.Ino, p inodeValue) (*Inode, error) {
	key := dentryKey(nil, c.tx.vol, p.dir, string(p.name))
	v, ok, err := c.tx.r.Get(key)
	if err != nil {
		return nil, err
	}
	if ok {
		e, err := decodeDentry(key, v)
		if err != nil {
			return nil, c.reportCorrupt(err)
		}
		if e.embedded && e.Ino == ino {
			return e.inode(p.dir, string(p.name)), nil
		}
	}
	c.reportf(ProblemInode, deleteKey(k), "inode %d should be %q in directory %d, which does not hold it", ino, p.name, p.dir)
	return nil, nil
}

// checkStandalone verifies an inode that is not embedded in a dentry: the root, an unlinked inode, or one with hard links.
func (c *volumeCheck) checkStandalone(in *Inode) error {
	switch {
	case in.Ino == fsapi.RootIno:
		if in.Type != fsapi.TypeDirectory || in.Parent != 0 || in.Nlink < 2 {
			c.reportf(ProblemInode, nil, "the root is not a directory")
		}
		return nil
	case in.Flags&Orphan != 0:
		return c.checkUnlinked(in, inoKey(nil, tabOrphan, c.tx.vol, in.Ino), "orphans")
	case in.Flags&Trashed != 0:
		return c.checkUnlinked(in, trashKey(nil, c.tx.vol, in.deletedAt, in.Ino), "trash")
	case in.Type == fsapi.TypeDirectory:
		c.reportf(ProblemInode, nil, "directory %d has no name", in.Ino)
		return nil
	}
	return c.checkHardLinks(in)
}

// checkUnlinked verifies that an orphan or trashed inode has no links and is indexed under key.
func (c *volumeCheck) checkUnlinked(in *Inode, key []byte, where string) error {
	if in.Nlink != 0 {
		c.reportf(ProblemLinks, c.setLinks(in.Ino, 0), "inode %d has no name but records %d links", in.Ino, in.Nlink)
	}
	if c.tx.inSnapshotView { // the indexes are not versioned
		return nil
	}
	ok, err := c.hasKey(key)
	if err == nil && !ok {
		c.reportf(ProblemIndex, putKey(key), "inode %d is not listed in the %s", in.Ino, where)
	}
	return err
}

// checkHardLinks verifies an inode's link index, link count and primary name.
func (c *volumeCheck) checkHardLinks(in *Inode) error {
	names, primary := uint32(0), false
	err := scanPrefix(c.tx.peek, inoKey(nil, tabLink, c.tx.vol, in.Ino), func(k, _ []byte) (bool, error) {
		if len(k) <= inoKeyLen+8 {
			c.reportf(ProblemDamaged, deleteKey(k), "%v", corrupt(k, "bad key"))
			return true, nil
		}
		dir, name := fsapi.Ino(keyU64(k, inoKeyLen)), string(k[inoKeyLen+8:])
		e, ok, err := c.tx.readDentry(dir, name)
		if err != nil {
			return true, c.reportCorrupt(err)
		}
		if !ok || e.Ino != in.Ino {
			c.reportf(ProblemIndex, deleteKey(k), "inode %d has a stale link record for %q in directory %d", in.Ino, name, dir)
			return true, nil
		}
		names++
		primary = primary || in.Parent == dir && in.Name == name
		return true, nil
	})
	if err != nil {
		return err
	}
	if names != in.Nlink || names < 2 {
		c.reportf(ProblemLinks, c.recountLinks(in.Ino), "inode %d has %d names but records %d", in.Ino, names, in.Nlink)
	} else if !primary {
		c.reportf(ProblemLinks, c.recountLinks(in.Ino), "inode %d has a stale primary name %q in directory %d", in.Ino, in.Name, in.Parent)
	}
	return nil
}

// recountLinks returns a repair that sets the link count from the link index. An inode without links becomes an orphan,
// and one with a single link moves into its dentry.
func (c *volumeCheck) recountLinks(ino fsapi.Ino) func(tx *Tx) error {
	return func(tx *Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		n, primary := uint32(0), false
		err = tx.Links(ino, func(dir fsapi.Ino, name string) bool {
			n++
			primary = primary || in.Parent == dir && in.Name == name
			return true
		})
		if err != nil {
			return err
		}
		in.Nlink = n
		switch {
		case n == 0:
			in.Flags |= Orphan
			in.Parent, in.Name = 0, ""
			tx.w.Put(inoKey(nil, tabOrphan, tx.vol, ino), nil)
		case n == 1:
			// Drop a fictitious link, which embeds the inode in its last dentry.
			in.Nlink++
			return tx.dropLink(0, "", in)
		case !primary:
			if in.Parent, in.Name, err = tx.firstLink(ino); err != nil {
				return err
			}
		}
		tx.putInode(in)
		return nil
	}
}

// checkInodeRecords verifies that the records implied by an inode's flags and sizes exist.
func (c *volumeCheck) checkInodeRecords(in *Inode) error {
	if c.tx.inSnapshotView && in.Nlink == 0 { // snapshots need not preserve the records of unreachable inodes
		return nil
	}
	if in.Type == fsapi.TypeSymlink && in.Size != int64(len(in.Target)) {
		c.reportf(ProblemInode, c.updateInode(in.Ino, func(in *Inode) { in.Size = int64(len(in.Target)) }),
			"symlink %d points to %d bytes and has size %d", in.Ino, len(in.Target), in.Size)
	}
	if in.Used > 0 {
		ok, err := hasPrefix(c.tx.r, inoKey(nil, tabExtent, c.tx.vol, in.Ino))
		if err != nil {
			return err
		}
		if !ok {
			c.reportf(ProblemUsed, c.updateInode(in.Ino, func(in *Inode) { in.Used = 0 }), "inode %d has no extents but records %d bytes", in.Ino, in.Used)
		}
	}
	if in.Ino >= fsapi.Ino(c.nextIno) {
		c.reportf(ProblemInode, nil, "inode %d was never allocated", in.Ino)
	}
	for _, f := range []struct {
		flag Flags
		key  []byte
		what string
	}{
		{HasXattr, inoKey(nil, tabXattr, c.tx.vol, in.Ino), "extended attributes"},
		{HasACL, xattrKey(nil, c.tx.vol, in.Ino, xattrACL), "an access ACL"},
		{HasDefACL, xattrKey(nil, c.tx.vol, in.Ino, xattrDefACL), "a default ACL"},
		{HasPolicy, inoKey(nil, tabPolicy, c.tx.vol, in.Ino), "a policy"},
		{HasQuota, inoKey(nil, tabQuota, c.tx.vol, in.Ino), "a quota"},
		{HasRetention, xattrKey(nil, c.tx.vol, in.Ino, fsapi.RetentionXattr), "a retention"},
	} {
		if in.Flags&f.flag == 0 {
			continue
		}
		ok, err := hasPrefix(c.tx.r, f.key)
		if err != nil {
			return err
		}
		if !ok {
			c.reportf(ProblemInode, c.clearAndSetFlags(in.Ino, f.flag, 0), "inode %d is flagged as having %s, but the record is missing", in.Ino, f.what)
		}
	}
	return c.checkRetentionIndexed(in)
}

// checkAttributes verifies that every xattr, policy and quota record belongs to an inode with the matching flag.
func (c *volumeCheck) checkAttributes() error {
	for _, t := range []struct {
		tab  byte
		flag Flags
		what string
	}{{tabXattr, HasXattr, "an extended attribute"}, {tabPolicy, HasPolicy, "a policy"}, {tabQuota, HasQuota, "a quota"}} {
		err := c.scanTable(t.tab, inoKeyLen, func(k, v []byte) error {
			var err error
			want := t.flag
			switch t.tab {
			case tabPolicy:
				_, err = decodePolicy(k, v)
			case tabQuota:
				_, err = decodeQuota(k, v)
			case tabXattr:
				switch string(k[inoKeyLen:]) {
				case xattrACL:
					want |= HasACL
				case xattrDefACL:
					want |= HasDefACL
				case fsapi.RetentionXattr:
					want |= HasRetention
				}
			}
			if err != nil {
				return c.reportCorrupt(err)
			}
			return c.checkFlagsForRecord(k, want, t.what)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkFlagsForRecord verifies that the inode of record k has the flags in want, or is queued for reclaim.
func (c *volumeCheck) checkFlagsForRecord(k []byte, want Flags, what string) error {
	ino := keyIno(k)
	in, err := c.tx.loadInode(ino)
	switch {
	case err == nil && in.Flags&want != want:
		c.reportf(ProblemInode, c.clearAndSetFlags(ino, 0, want), "inode %d has %s but lacks the flag", ino, what)
		return nil
	case err == nil:
		return nil
	case fsapi.KindOf(err) != fsapi.Stale:
		return c.reportCorrupt(err)
	case c.tx.inSnapshotView:
		return nil
	}
	waiting, err := c.hasKey(inoKey(nil, tabReclaim, c.tx.vol, ino))
	if err == nil && !waiting {
		c.reportf(ProblemInode, deleteKey(k), "inode %d, which does not exist, has %s", ino, what)
	}
	return err
}

// checkIndexes reports stale entries in the orphan, trash, reclaim, retention and link indexes.
func (c *volumeCheck) checkIndexes() error {
	flagged := func(k []byte, ino fsapi.Ino, flag Flags, where string) error {
		in, err := c.tx.loadInode(ino)
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return c.reportCorrupt(err)
		}
		if err != nil || in.Flags&flag == 0 || flag == Trashed && in.deletedAt != int64(keyU64(k, volKeyLen)) {
			c.reportf(ProblemIndex, deleteKey(k), "inode %d is listed in the %s and does not belong there", ino, where)
		}
		return nil
	}
	err := c.scanTable(tabOrphan, inoKeyLen, func(k, _ []byte) error { return flagged(k, keyIno(k), Orphan, "orphans") })
	if err != nil {
		return err
	}
	err = c.scanTable(tabTrash, trashKeyLen, func(k, _ []byte) error {
		return flagged(k, fsapi.Ino(keyU64(k, volKeyLen+8)), Trashed, "trash")
	})
	if err != nil {
		return err
	}
	err = c.scanTable(tabReclaim, inoKeyLen, func(k, _ []byte) error {
		live, err := c.hasKey(inoKey(nil, tabInode, c.tx.vol, keyIno(k)))
		if err == nil && live {
			c.reportf(ProblemIndex, deleteKey(k), "inode %d exists but is queued for reclaim", keyIno(k))
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.checkRetentionIndex(); err != nil {
		return err
	}
	return c.scanTable(tabLink, inoKeyLen+9, func(k, _ []byte) error {
		p, err := c.tx.readInodeValue(keyIno(k))
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return c.reportCorrupt(err)
		}
		if err != nil || p.in == nil || p.in.Nlink < 2 {
			c.reportf(ProblemIndex, deleteKey(k), "inode %d has link records but no hard links", keyIno(k))
		}
		return nil
	})
}
