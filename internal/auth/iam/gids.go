package iam

import (
	"slices"
	"sync/atomic"
)

// GidsByUid returns a function that finds the primary and supplementary gids of the enabled users with a uid, as they are at
// each call. It finds none for serverUid, which stands for all users who have no uid of their own. The function does no I/O and is
// safe for concurrent use; its caller must not change a result.
func (t *Table) GidsByUid(serverUid uint32) func(uid uint32) []uint32 {
	type index struct {
		of   *state
		gids map[uint32][]uint32
	}
	var last atomic.Pointer[index]
	return func(uid uint32) []uint32 {
		s, x := t.state(), last.Load()
		if x == nil || x.of != s {
			x = &index{s, s.gidsByUid()}
			delete(x.gids, serverUid)
			last.Store(x)
		}
		return x.gids[uid]
	}
}

func (s *state) gidsByUid() map[uint32][]uint32 {
	all := map[uint32][]uint32{}
	for _, u := range s.users {
		if !u.Disabled {
			c := s.ownIdentity(&u).Cred
			gids := slices.Concat(all[u.Uid], []uint32{c.Gid}, c.Groups)
			slices.Sort(gids)
			all[u.Uid] = slices.Compact(gids)
		}
	}
	return all
}
