package iam

import (
	"slices"
	"sync/atomic"
	"time"
)

// receivedShare is a share prepared for evaluating its recipient's requests. It never allows more than the
// member who shared the folder may do at that moment.
type receivedShare struct {
	Share
	policy *Document
	by     *Identity // the member who shared the folder; nil for an administrator
	until  time.Time // when its issuer expires; zero: never

	lastLocated atomic.Pointer[receivedShare] // the last result of at, so that its policy is parsed once
}

func (r *receivedShare) allows(who *Identity, req *Request, bucket *Document) bool {
	return r.policy.decide(who, req) == Allowed && (r.by == nil || r.by.May(req, bucket, false) == nil)
}

// at returns a copy of a bound share whose policy covers the folder f, or nil if the path is too long for a
// policy.
func (r *receivedShare) at(f Folder) *receivedShare {
	if last := r.lastLocated.Load(); last != nil && last.Folder == f {
		return last
	}
	policy, err := r.document(f)
	if err != nil {
		return nil
	}
	placed := &receivedShare{Share: r.Share, policy: policy, by: r.by}
	placed.Folder = f
	r.lastLocated.Store(placed)
	return placed
}

// sharedWith returns the active shares for a user, for their groups and for everybody.
func (s *state) sharedWith(u *User) []*receivedShare {
	if len(s.shares) == 0 {
		return nil
	}
	s.indexed.Do(s.indexShares)
	list := slices.Concat(s.byRecipient[Recipient{}], s.byRecipient[Recipient{User: u.Name}])
	for _, g := range u.Groups {
		list = append(list, s.byRecipient[Recipient{Group: g}]...)
	}
	return slices.DeleteFunc(list, func(r *receivedShare) bool { return !r.until.IsZero() && !s.clock.Now().Before(r.until) })
}

func (s *state) indexShares() {
	s.byRecipient = map[Recipient][]*receivedShare{}
	for _, r := range sorted(s.shares) {
		by := s.users[r.By]
		until, err := s.checkIssuer(r.Issuer, r.By)
		if err != nil || !s.isValid(r) || by.Disabled {
			continue
		}
		one := &receivedShare{Share: r.Share, policy: r.policy, until: until}
		if r.By != "" {
			one.by = s.ownIdentity(&by)
		}
		s.byRecipient[r.To] = append(s.byRecipient[r.To], one)
	}
}

// Shared returns the shares that the user has received from others. After Locate they have their current paths.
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

// Only returns a copy of the identity with just the shares that satisfy pick.
func (who *Identity) Only(pick func(*Share) bool) *Identity {
	c := *who
	c.shares = slices.DeleteFunc(slices.Clone(who.shares), func(r *receivedShare) bool { return !pick(&r.Share) })
	return &c
}

// Own returns a copy of the identity without shares.
func (who *Identity) Own() *Identity { return who.Only(func(*Share) bool { return false }) }

// Locate returns a copy of the identity whose bound shares apply at the paths that find returns. It drops the
// shares for which ok is false, and fails if find does. Use the result for one operation only: calling Locate
// on it again changes nothing.
func (who *Identity) Locate(find func(*Share) (f Folder, ok bool, err error)) (*Identity, error) {
	if who.located {
		return who, nil
	}
	c := *who
	c.shares, c.located = make([]*receivedShare, 0, len(who.shares)), true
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

// AsOf returns the identity for checking data that was deleted or replaced at time t. It has only the shares
// that the user already had then. ok is false if the user did not exist yet, so that they cannot see the data
// of an earlier user of the name.
func (who *Identity) AsOf(t time.Time) (then *Identity, ok bool) {
	then = who.Only(func(sh *Share) bool { return !t.Before(sh.Created) && !t.Before(who.joined[sh.To.Group]) })
	return then, !t.Before(who.proof.created) && !t.Before(who.since) // a guest has no time of creation
}
