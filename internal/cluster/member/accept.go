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

// This file is the leader's side of a join. An invite admits one machine, identified by its key, and node numbers are
// not reused.

// Grant is what an invite gives the joining machine. The zero Grant makes it a storage node that may be named as a
// voter.
type Grant struct {
	Role    Role `json:"role,omitempty"`
	Keyless bool `json:"keyless,omitempty"` // as in Member
	// Replaces is a dead node whose place the machine takes, with that node's role.
	Replaces NodeID `json:"replaces,omitempty"`
}

// ErrNodeRunning returns the error for an attempt to replace a live node.
func ErrNodeRunning(m *Member) error {
	return fsapi.Errorf(fsapi.Busy,
		"node %s is running at %s, and only a dead node can be replaced: stop its server first, or add the new machine with 'strake cluster invite'",
		m.Name, m.Address)
}

// checkInvite returns the request's invite, or fsapi.Unauthorized if it is unknown, expired, or was used with another
// key or by a node that is no longer a member.
func (r *tableRecord) checkInvite(req *joinRequest, key string, now time.Time) (*inviteRecord, error) {
	i := slices.IndexFunc(r.Invites, func(i inviteRecord) bool { return i.ID == hex.EncodeToString(req.Invite[:]) })
	if i < 0 || subtle.ConstantTimeCompare([]byte(r.Invites[i].SecretHash), []byte(hashSecret(req.Secret))) != 1 {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the cluster does not know this invite: make a new one with 'strake cluster invite'")
	}
	invite := &r.Invites[i]
	switch {
	case now.After(invite.Expires):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the invite expired at %s: create a new one with 'strake cluster invite'",
			invite.Expires.Format(time.RFC3339))
	case invite.UsedBy != 0 && invite.KeyFingerprint != key:
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"the invite was used already, by node %d, and lets one machine in: make a new one with 'strake cluster invite'", invite.UsedBy)
	case invite.UsedBy != 0 && r.indexOf(invite.UsedBy) < 0:
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"this node was removed from the cluster after it used the invite: make a new one with 'strake cluster invite'")
	}
	return invite, nil
}

func (r *tableRecord) indexOf(n NodeID) int {
	return slices.IndexFunc(r.Members, func(m Member) bool { return m.NodeID == n })
}

// memberToReplace returns the member that a request would replace, or the zero Member.
func (t *Table) memberToReplace(req *joinRequest, key string) (m Member) {
	r := t.current.Load()
	if invite, err := r.checkInvite(req, key, t.clock.Now()); err == nil && r.indexOf(invite.Replaces) >= 0 {
		return r.Members[r.indexOf(invite.Replaces)]
	}
	return m
}

// acceptJoin adds a member and binds the invite to its key in one durable update, then issues its certificate.
// Repeating the request returns the same member.
func (t *Table) acceptJoin(ctx context.Context, req *joinRequest, key string, public any) (*joinReply, error) {
	if err := config.CheckNodeName(req.Name); err != nil {
		return nil, err
	}
	if !req.NFS4 { // a release before 0.10.0; other old releases are refused once they listen
		return nil, fsapi.Errorf(fsapi.Invalid, "this machine cannot join: %w", &TooOldError{Node: req.Name})
	}
	now := t.clock.Now()
	var m Member
	err := t.updateRecord(ctx, func(r *tableRecord) error {
		if err := t.CheckNodeLevel(req.Level); err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "this machine cannot join")
		}
		invite, err := r.checkInvite(req, key, now)
		if err != nil {
			return err
		}
		if m, err = r.assignMember(invite, req, key, now); err != nil {
			return err
		}
		if req.HasDrives && !m.Role.HasDrives() {
			return ErrNoDrives(m.Name, m.Role)
		}
		m.Address, m.Site, m.Rack = req.Address, req.Site, req.Rack
		invite.UsedBy, invite.KeyFingerprint = m.NodeID, key
		return r.putMember(m)
	})
	if err != nil {
		return nil, err
	}
	out := &joinReply{Cluster: t.Identity().Cluster, NodeID: m.NodeID, Name: m.Name, Role: m.Role}
	out.Certificate, err = t.ca.Load().issueCert(out.Cluster, m.NodeID, public, false, now)
	return out, err
}

// assignMember returns the member that a joining machine becomes, and removes the one that it replaces. A new key
// always gets a new number.
func (r *tableRecord) assignMember(invite *inviteRecord, req *joinRequest, key string, now time.Time) (m Member, err error) {
	m = Member{
		NodeID: r.LastNodeID + 1, Name: req.Name, KeyFingerprint: key, Role: invite.Role, Keyless: invite.Keyless, Joined: now.UTC().Truncate(time.Second),
	}
	if i := slices.IndexFunc(r.Members, func(o Member) bool { return o.KeyFingerprint == key }); i >= 0 {
		// It rejoins because its certificate expired or the reply was lost. An invite never changes a node's role.
		m = r.Members[i]
		switch {
		case invite.Replaces == 0:
			m.Name = req.Name
		case invite.Replaces != m.NodeID && invite.UsedBy != m.NodeID:
			return m, fsapi.Errorf(fsapi.Exist, "this machine is node %s already, and cannot replace another: give an empty directory with --data", m.Name)
		}
		return m, nil
	}
	if invite.Replaces == 0 {
		return m, nil
	}
	i := r.indexOf(invite.Replaces)
	if i < 0 {
		return m, fsapi.Errorf(fsapi.NotExist, "the node that this invite replaces was replaced or removed since: make a new invite")
	}
	old := r.Members[i]
	if old.Leader {
		return m, ErrNodeRunning(&old)
	}
	m.Name, m.Role, m.Keyless, m.Voter, m.AdminState, m.Replaces = old.Name, old.Role, old.Keyless, old.Voter, old.AdminState, old.NodeID
	m.Learner = old.Learner
	r.remove(i)
	return m, nil
}

// putMember adds a member, or changes the one with its number.
func (r *tableRecord) putMember(m Member) error {
	if i := slices.IndexFunc(r.Members, func(o Member) bool { return o.Name == m.Name && o.NodeID != m.NodeID }); i >= 0 {
		return fsapi.Errorf(fsapi.Exist,
			"there is a node named %s already. If this machine is to take its place, as after a reinstallation, join with an invite of 'strake cluster invite --replace %[1]s'. Otherwise give it another name with --name or cluster.name",
			m.Name)
	}
	if i := r.indexOf(m.NodeID); i >= 0 {
		r.Members[i] = m
		return nil
	}
	if len(r.Members) >= maxMembers {
		return fsapi.Errorf(fsapi.NoSpace, "the cluster has %d nodes, which is the maximum", len(r.Members))
	}
	r.LastNodeID, r.Members = m.NodeID, append(r.Members, m)
	return nil
}
