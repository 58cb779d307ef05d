package member

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Grant is what an invite gives the joining machine. The zero Grant makes it a storage node that may be named as a
// voter. Role and Keyless need LevelRoles; a leader that does not support Replaces refuses the name as taken.
type Grant struct {
	Role    Role `json:"role,omitempty"`
	Keyless bool `json:"keyless,omitempty"` // as in Member
	// Replaces is a dead node whose place the machine takes, with that node's role.
	Replaces Number `json:"replaces,omitempty"`
}

// ErrRunning returns the error for an attempt to replace a live node.
func ErrRunning(m *Member) error {
	return fsapi.Errorf(fsapi.Busy, "node %s is running at %s, and only a dead node can be replaced: stop its server first, or add the new machine with 'strake cluster invite'", m.Name, m.Address)
}

// checkInvite returns the request's invite, or fsapi.Unauthorized if it is unknown, expired or was used with another key.
func (r *tableRecord) checkInvite(q *joinRequest, key string, now time.Time) (*inviteRecord, error) {
	i := slices.IndexFunc(r.Invites, func(i inviteRecord) bool { return i.ID == hex.EncodeToString(q.Invite[:]) })
	if i < 0 || subtle.ConstantTimeCompare([]byte(r.Invites[i].Secret), []byte(hashSecret(q.Secret))) != 1 {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the cluster does not know this invite: make a new one with 'strake cluster invite'")
	}
	in := &r.Invites[i]
	switch {
	case now.After(in.Expires):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the invite expired at %s: create a new one with 'strake cluster invite'", in.Expires.Format(time.RFC3339))
	case in.UsedBy != 0 && in.Key != key:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the invite was used already, by node %d, and lets one machine in: make a new one with 'strake cluster invite'", in.UsedBy)
	}
	return in, nil
}

func (r *tableRecord) indexOf(n Number) int {
	return slices.IndexFunc(r.Members, func(m Member) bool { return m.Number == n })
}

// memberToReplace returns the member that a request would replace, or the zero Member.
func (t *Table) memberToReplace(q *joinRequest, key string) (m Member) {
	r := t.current.Load()
	if in, err := r.checkInvite(q, key, t.clock.Now()); err == nil && r.indexOf(in.Replaces) >= 0 {
		return r.Members[r.indexOf(in.Replaces)]
	}
	return m
}

// acceptJoin adds a member and binds the invite to its key in one durable update, then issues its certificate.
// Repeating the request returns the same member.
func (t *Table) acceptJoin(ctx context.Context, q *joinRequest, key string, public any) (*joinReply, error) {
	if err := config.CheckNodeName(q.Name); err != nil {
		return nil, err
	}
	now := t.clock.Now()
	var m Member
	err := t.updateRecord(ctx, func(r *tableRecord) error {
		if err := t.CheckNodeLevel(q.Level); err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "this machine cannot join")
		}
		in, err := r.checkInvite(q, key, now)
		if err != nil {
			return err
		}
		if m, err = r.assignMember(in, q, key, now); err != nil {
			return err
		}
		if q.Drives && !m.Role.HasDrives() {
			return ErrNoDrives(m.Name, m.Role)
		}
		m.Address, m.Site, m.Rack, m.NFS4 = q.Address, q.Site, q.Rack, q.NFS4
		in.UsedBy, in.Key = m.Number, key
		return r.putMember(m)
	})
	if err != nil {
		return nil, err
	}
	out := &joinReply{Cluster: t.Identity().Cluster, Number: m.Number, Name: m.Name, Role: m.Role}
	out.Certificate, err = t.ca.Load().issueCert(out.Cluster, m.Number, public, false, now)
	return out, err
}

// assignMember returns the member that a joining machine becomes, and removes the one that it replaces. A new key
// always gets a new number.
func (r *tableRecord) assignMember(in *inviteRecord, q *joinRequest, key string, now time.Time) (m Member, err error) {
	m = Member{Number: r.LastNumber + 1, Name: q.Name, Key: key, Role: in.Role, Keyless: in.Keyless, Joined: now.UTC().Truncate(time.Second)}
	if i := slices.IndexFunc(r.Members, func(o Member) bool { return o.Key == key }); i >= 0 {
		// It rejoins because its certificate expired or the reply was lost. An invite never changes a node's role.
		m = r.Members[i]
		switch {
		case in.Replaces == 0:
			m.Name = q.Name
		case in.Replaces != m.Number && in.UsedBy != m.Number:
			return m, fsapi.Errorf(fsapi.Exist, "this machine is node %s already, and cannot replace another: give an empty directory with --data", m.Name)
		}
		return m, nil
	}
	if in.Replaces == 0 {
		return m, nil
	}
	i := r.indexOf(in.Replaces)
	if i < 0 {
		return m, fsapi.Errorf(fsapi.NotExist, "the node that this invite replaces was replaced or removed since: make a new invite")
	}
	old := r.Members[i]
	switch {
	case old.Leader:
		return m, ErrRunning(&old)
	case q.Level < LevelRoles && q.Name != old.Name: // it would not learn its name
		return m, fsapi.Errorf(fsapi.Invalid, "this invite replaces node %s: join with --name %[1]s", old.Name)
	}
	m.Name, m.Role, m.Keyless, m.Voter, m.AdminState, m.Replaces = old.Name, old.Role, old.Keyless, old.Voter, old.AdminState, old.Number
	r.remove(i)
	return m, nil
}

// putMember adds a member, or changes the one with its number.
func (r *tableRecord) putMember(m Member) error {
	if i := slices.IndexFunc(r.Members, func(o Member) bool { return o.Name == m.Name && o.Number != m.Number }); i >= 0 {
		return fsapi.Errorf(fsapi.Exist, "there is a node named %s already. If this machine is to take its place, as after a reinstallation, join with an invite of 'strake cluster invite --replace %[1]s'. Otherwise give it another name with --name or cluster.name", m.Name)
	}
	if i := r.indexOf(m.Number); i >= 0 {
		r.Members[i] = m
		return nil
	}
	if len(r.Members) >= maxMembers {
		return fsapi.Errorf(fsapi.NoSpace, "the cluster has %d nodes, which is the maximum", len(r.Members))
	}
	r.LastNumber, r.Members = m.Number, append(r.Members, m)
	return nil
}
