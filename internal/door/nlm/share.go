package nlm

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/transport/wire/nlm"
)

// share says what one client does with a file, and what others may not, as DOS has it. Shares
// hold among clients of this door: no other protocol has them.
type share struct {
	h            *host
	owner        string
	deny, access nlm.Sharing
}

func (s *share) refuses(o *share) bool { return s.deny&o.access != 0 || o.deny&s.access != 0 }

// shares are those of all files. Safe for concurrent use.
type shares struct {
	mu sync.Mutex
	of map[fileKey][]share // guarded by mu
}

// put takes a share in place of what its owner had; false where another refuses it. REQUIRES
// s.h.mu.
func (ss *shares) put(key fileKey, s share) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(ss.of[key]), func(o share) bool { return o.h == s.h && o.owner == s.owner })
	if slices.ContainsFunc(others, func(o share) bool { return o.refuses(&s) }) {
		return false
	}
	s.h.shares += 1 + len(others) - len(ss.of[key])
	if ss.of == nil {
		ss.of = map[fileKey][]share{}
	}
	ss.of[key] = append(others, s)
	return true
}

// drop gives back those of a file that match. REQUIRES h.mu.
func (ss *shares) drop(h *host, key fileKey, match func(s *share) bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.dropLocked(h, key, match)
}

func (ss *shares) dropLocked(h *host, key fileKey, match func(s *share) bool) {
	was := len(ss.of[key])
	left := slices.DeleteFunc(ss.of[key], func(s share) bool { return s.h == h && match(&s) })
	h.shares -= was - len(left)
	ss.of[key] = left
	if len(left) == 0 {
		delete(ss.of, key)
	}
}

// free gives back all of a host. REQUIRES h.mu.
func (ss *shares) free(h *host) {
	if h.shares == 0 {
		return
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for key := range ss.of {
		ss.dropLocked(h, key, func(*share) bool { return true })
	}
}

func (c *call) share() []byte {
	return c.sharing(func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat {
		if a.Reclaim != c.d.grace.covers(key) {
			return nlm.GracePeriod
		}
		if h.shares >= maxLocks {
			return nlm.NoLocks
		}
		if err := h.note(c, key.volume); err != nil {
			c.d.o.Log.Warn("nlm: refused a share because its owner could not be recorded", "client", h.addr, "err", err)
			return nlm.NoLocks
		}
		if !c.d.shares.put(key, share{h, string(a.Owner), a.Deny, a.Access}) {
			return nlm.Denied
		}
		return nlm.Granted
	})
}

func (c *call) unshare() []byte {
	return c.sharing(func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat {
		c.d.shares.drop(h, key, func(s *share) bool { return s.owner == string(a.Owner) })
		return nlm.Granted
	})
}

func (c *call) sharing(run func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat) []byte {
	a := nlm.ReadShare(&c.r.Args)
	if c.malformed() {
		return nil
	}
	_, volume, ino, err := c.d.o.Find(c, c.r, a.Handle)
	s := statOf(err)
	if err == nil {
		s = c.once(a.Caller, func(h *host) nlm.Stat { return run(h, fileKey{volume, ino}, &a) })
	}
	r := nlm.ShareRes{Res: nlm.Res{Cookie: a.Cookie, Stat: s.In(c.r.Version)}}
	return r.Append(nil)
}
