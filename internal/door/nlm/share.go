package nlm

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/transport/wire/nlm"
)

// share is a DOS-style share reservation (NLM_SHARE): the access that its owner uses, and the access that it
// denies to others. It is checked only against other NLM share reservations.
type share struct {
	h            *host
	owner        string
	deny, access nlm.Sharing
}

func (s *share) conflictsWith(o *share) bool { return s.deny&o.access != 0 || o.deny&s.access != 0 }

// shareTable holds the share reservations of all files. It is safe for concurrent use.
type shareTable struct {
	mu     sync.Mutex
	byFile map[fileKey][]share // guarded by mu
}

// put adds s, replacing its owner's previous reservation. It returns false on a conflict. REQUIRES s.h.mu.
func (ss *shareTable) put(key fileKey, s share) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(ss.byFile[key]), func(o share) bool { return o.h == s.h && o.owner == s.owner })
	if slices.ContainsFunc(others, func(o share) bool { return o.conflictsWith(&s) }) {
		return false
	}
	s.h.shares += 1 + len(others) - len(ss.byFile[key])
	if ss.byFile == nil {
		ss.byFile = map[fileKey][]share{}
	}
	ss.byFile[key] = append(others, s)
	return true
}

// drop removes the matching reservations that h has on a file. REQUIRES h.mu.
func (ss *shareTable) drop(h *host, key fileKey, match func(s *share) bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.dropLocked(h, key, match)
}

func (ss *shareTable) dropLocked(h *host, key fileKey, match func(s *share) bool) {
	was := len(ss.byFile[key])
	left := slices.DeleteFunc(ss.byFile[key], func(s share) bool { return s.h == h && match(&s) })
	h.shares -= was - len(left)
	if len(left) == 0 {
		delete(ss.byFile, key)
	} else {
		ss.byFile[key] = left
	}
}

// dropHost removes all reservations of h. REQUIRES h.mu.
func (ss *shareTable) dropHost(h *host) {
	if h.shares == 0 {
		return
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for key := range ss.byFile {
		ss.dropLocked(h, key, func(*share) bool { return true })
	}
}

func (c *call) share() []byte {
	return c.serveShare(func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat {
		if a.Reclaim != c.d.grace.covers(key) {
			return nlm.GracePeriod
		}
		if h.shares >= maxLocks {
			return nlm.NoLocks
		}
		if err := h.ensureRecord(c, key.volume); err != nil {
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
	return c.serveShare(func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat {
		c.d.shares.drop(h, key, func(s *share) bool { return s.owner == string(a.Owner) })
		return nlm.Granted
	})
}

func (c *call) serveShare(run func(h *host, key fileKey, a *nlm.ShareArgs) nlm.Stat) []byte {
	a := nlm.ReadShare(&c.r.Args)
	if c.malformed() {
		return nil
	}
	_, volume, ino, err := c.d.o.Find(c, c.r, a.Handle)
	s := statOf(err)
	if err == nil {
		s = c.execOnce(a.Caller, func(h *host) nlm.Stat { return run(h, fileKey{volume, ino}, &a) })
	}
	r := nlm.ShareRes{Res: nlm.Res{Cookie: a.Cookie, Stat: s.In(c.r.Version)}}
	return r.Append(nil)
}
