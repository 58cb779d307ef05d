package member

import (
	"context"
	"crypto/x509"
	"slices"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Several nodes can keep the metadata together: the voters. One of them is the leader. Each has a
// Membership, as any node, and the table in the metadata; the leader's Identity is made from that.

// Move notes that another member is the leader: this process.
func (t *Table) Move(ctx context.Context, n Number) error {
	if leader, ok := t.Leader(); !ok || leader.Number == n {
		return nil
	}
	err := t.change(ctx, func(r *record) error {
		if !slices.ContainsFunc(r.Members, func(m Member) bool { return m.Number == n }) {
			return fsapi.Errorf(fsapi.NotExist, "node %d is not a member", n)
		}
		for i := range r.Members {
			r.Members[i].Leader = r.Members[i].Number == n
		}
		return nil
	})
	if err == nil {
		t.hold(t.now.Load(), t.signs.Load())
	}
	return err
}

// SetVoters says which members are to keep the metadata. Who joins those that do begins a new incarnation, where
// LevelIncarnation is in use: it may have been one of them before.
func (t *Table) SetVoters(ctx context.Context, want []Number) error {
	return t.change(ctx, func(r *record) error {
		first := !slices.ContainsFunc(r.Members, func(m Member) bool { return m.Voter }) || t.Level() < LevelIncarnation
		for i := range r.Members {
			m := &r.Members[i]
			is := slices.Contains(want, m.Number)
			if is && !m.Voter && !first {
				m.Incarnation++
			}
			m.Voter = is
		}
		return nil
	})
}

// NewIncarnation has a member that keeps the metadata begin anew, after an incarnation that it has lost. REQUIRES that
// LevelIncarnation is in use.
func (t *Table) NewIncarnation(ctx context.Context, n Number, lost uint32) error {
	return t.Update(ctx, n, func(m *Member) { m.Incarnation = max(m.Incarnation, lost+1) })
}

// Enroll gives the leader a Membership in a directory, with which it is a node as others are.
func (t *Table) Enroll(ctx context.Context, fsys osfs.FS, dir string) error {
	leader, ok := t.Leader()
	if !ok {
		return errNone
	}
	key, err := certificates.NewKey()
	if err != nil {
		return err
	}
	rec := memberRecord{Form: recordForm, Cluster: t.Identity().Cluster, Number: leader.Number, Name: leader.Name, Role: leader.Role, Authority: t.signs.Load().cert.Raw, Leader: []string{leader.Address}}
	if rec.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the key of this node")
	}
	if rec.Certificate, err = t.signs.Load().sign(rec.Cluster, rec.Number, key.Public(), false, t.clock.Now()); err != nil {
		return err
	}
	print, err := fingerprint(key.Public())
	if err != nil {
		return err
	}
	if err := writeMember(fsys, dir, &rec); err != nil {
		return err
	}
	return t.Update(ctx, leader.Number, func(m *Member) { m.Key = print })
}
