package iam

import (
	"slices"
	"sync/atomic"
	"time"
)

// received is a share as its recipient has it.
type received struct {
	Share
	policy *Document
	by     *Identity // who must be allowed, too; nil: an administrator shared it
	until  time.Time // when its issuer expires; zero: never

	placed atomic.Pointer[received] // the last result of at, so that its policy is parsed once
}

func (r *received) allows(who *Identity, req *Request, bucket *Document) bool {
	return r.policy.decide(who, req) == Allowed && (r.by == nil || r.by.May(req, bucket, false) == nil)
}

// at is a bound share as one that goes by the path of a folder; nil if that is too long for a policy.
func (r *received) at(f Folder) *received {
	if last := r.placed.Load(); last != nil && last.Folder == f {
		return last
	}
	policy, err := r.document(f)
	if err != nil {
		return nil
	}
	placed := &received{Share: r.Share, policy: policy, by: r.by}
	placed.Folder = f
	r.placed.Store(placed)
	return placed
}

// sharedWith are the shares that are in force for a user of the table.
func (s *state) sharedWith(u *User) []*received {
	if len(s.shares) == 0 {
		return nil
	}
	s.indexed.Do(s.indexShares)
	list := slices.Concat(s.byRecipient[Recipient{}], s.byRecipient[Recipient{User: u.Name}])
	for _, g := range u.Groups {
		list = append(list, s.byRecipient[Recipient{Group: g}]...)
	}
	return slices.DeleteFunc(list, func(r *received) bool { return !r.until.IsZero() && !s.clock.Now().Before(r.until) })
}

func (s *state) indexShares() {
	s.byRecipient = map[Recipient][]*received{}
	for _, r := range sorted(s.shares) {
		by := s.users[r.By]
		until, err := s.checkIssuer(r.Issuer, r.By)
		if err != nil || !s.stands(r) || by.Disabled {
			continue
		}
		one := &received{Share: r.Share, policy: r.policy, until: until}
		if r.By != "" {
			one.by = s.ownIdentity(&by)
		}
		s.byRecipient[r.To] = append(s.byRecipient[r.To], one)
	}
}

// Shared are the folders that others have shared with the user. After Locate they have their present paths.
func (who *Identity) Shared() (list []Share) {
	for _, r := range who.shares {
		if r.By != who.Name {
			list = append(list, r.Share)
		}
	}
	return list
}

// HasShares reports whether a share is in force for the user.
func (who *Identity) HasShares() bool { return len(who.shares) > 0 }

// Only is the identity with those of its shares that are picked.
func (who *Identity) Only(pick func(*Share) bool) *Identity {
	c := *who
	c.shares = slices.DeleteFunc(slices.Clone(who.shares), func(r *received) bool { return !pick(&r.Share) })
	return &c
}

// Own is the identity without shares.
func (who *Identity) Own() *Identity { return who.Only(func(*Share) bool { return false }) }

// Locate is the identity for decisions of one moment: its bound shares hold where find says that their folders are.
// Those for which ok is false are left out. It fails if find does. Its result is not located again.
func (who *Identity) Locate(find func(*Share) (f Folder, ok bool, err error)) (*Identity, error) {
	if who.located {
		return who, nil
	}
	c := *who
	c.shares, c.located = make([]*received, 0, len(who.shares)), true
	for _, r := range who.shares {
		if r.Ino != 0 {
			f, ok, err := find(&r.Share)
			if err != nil {
				return nil, err
			}
			if !ok {
				continue
			}
			r = r.at(f)
		}
		if r != nil {
			c.shares = append(c.shares, r)
		}
	}
	return &c, nil
}

// AsOf is the identity for what was last there at a time, such as a deleted file: it has only the shares that the user had
// then. ok is false if the user did not exist yet, so that nobody sees what an earlier user of their name had.
func (who *Identity) AsOf(t time.Time) (then *Identity, ok bool) {
	var joined map[string]time.Time
	if who.state != nil {
		joined = who.state.users[who.Name].Joined
	}
	then = who.Only(func(sh *Share) bool { return !t.Before(sh.Created) && !t.Before(joined[sh.To.Group]) })
	return then, !t.Before(who.proof.created) && !t.Before(who.since) // a guest has no time of creation
}
