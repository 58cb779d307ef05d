package meta

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const fewInodes = 12

// inodeSet holds the inodes that a transaction has read or created, so that each number has one *Inode. Most
// transactions touch only a few, which a reused slice holds without allocating. The zero value is empty.
type inodeSet struct {
	few  []*Inode             // up to fewInodes
	more map[fsapi.Ino]*Inode // the overflow
}

func (s *inodeSet) find(ino fsapi.Ino) *Inode {
	for _, in := range s.few {
		if in.Ino == ino {
			return in
		}
	}
	return s.more[ino]
}

// add inserts an inode that is not in the set.
func (s *inodeSet) add(in *Inode) {
	if len(s.few) < fewInodes {
		s.few = append(s.few, in)
		return
	}
	if s.more == nil {
		s.more = make(map[fsapi.Ino]*Inode, 4*fewInodes)
	}
	s.more[in.Ino] = in
}

func (s *inodeSet) remove(ino fsapi.Ino) {
	delete(s.more, ino)
	s.few = slices.DeleteFunc(s.few, func(in *Inode) bool { return in.Ino == ino })
}

// reset empties the set. Long read-only scans call it to bound their memory.
func (s *inodeSet) reset() {
	clear(s.few)
	s.few, s.more = s.few[:0], nil
}
