package member

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"slices"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The voters replicate the metadata, including the table, and one of them leads. Each has a Membership like any node.
// The leader derives a second Identity from the table.

// SetLeader records that member n, which is this node, now leads.
func (t *Table) SetLeader(ctx context.Context, n NodeID) error {
	if leader, ok := t.Leader(); !ok || leader.NodeID == n {
		return nil
	}
	err := t.updateRecord(ctx, func(r *tableRecord) error {
		if !slices.ContainsFunc(r.Members, func(m Member) bool { return m.NodeID == n }) {
			return fsapi.Errorf(fsapi.NotExist, "node %d is not a member", n)
		}
		for i := range r.Members {
			r.Members[i].Leader = r.Members[i].NodeID == n
		}
		return nil
	})
	if err == nil {
		t.install(t.current.Load(), t.ca.Load())
	}
	return err
}

// SetVoters records which members should vote. A member that joins existing voters gets a new incarnation,
// because it may have voted before.
func (t *Table) SetVoters(ctx context.Context, want []NodeID) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		first := !slices.ContainsFunc(r.Members, func(m Member) bool { return m.Voter })
		for i := range r.Members {
			m := &r.Members[i]
			is := slices.Contains(want, m.NodeID)
			if is && !m.Voter && (!first || m.Learner) {
				m.Incarnation++
			}
			m.Voter, m.Learner = is, m.Learner && !is
		}
		return nil
	})
}

// SetLearners records which members should be learners. None of them may be a voter. A new one gets a new incarnation.
func (t *Table) SetLearners(ctx context.Context, want []NodeID) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		for i := range r.Members {
			m := &r.Members[i]
			is := slices.Contains(want, m.NodeID)
			if is && !m.Learner {
				m.Incarnation++
			}
			m.Learner = is
		}
		return nil
	})
}

// NewIncarnation raises a voter's incarnation above the one whose state it has lost.
func (t *Table) NewIncarnation(ctx context.Context, n NodeID, lost uint32) error {
	return t.Update(ctx, n, func(m *Member) { m.Incarnation = max(m.Incarnation, lost+1) })
}

// LeaderMembership returns a Membership for the leader, so that it can also run as a follower, or in further groups.
// It writes one to dir unless a valid one is there. The certificate renews itself.
func (t *Table) LeaderMembership(ctx context.Context, fsys osfs.FS, dir string) (*Membership, error) {
	leader, ok := t.Leader()
	if !ok {
		return nil, errNoCluster
	}
	m, err := OpenMembership(fsys, dir, t.clock)
	var self Caller
	if err == nil {
		self, err = t.Identity().authenticate([]*x509.Certificate{m.cert.Leaf})
	}
	if err != nil || self.NodeID != leader.NodeID || self.KeyFingerprint != leader.KeyFingerprint {
		if err = t.writeLeaderMembership(ctx, fsys, dir, leader); err == nil {
			m, err = OpenMembership(fsys, dir, t.clock)
		}
	}
	if err != nil {
		return nil, err
	}
	m.issue = func() (*tls.Certificate, error) { return t.ca.Load().issueTLS(m.Identity, m.key, false) }
	return m, nil
}

func (t *Table) writeLeaderMembership(ctx context.Context, fsys osfs.FS, dir string, leader Member) error {
	key, err := certificates.NewKey()
	if err != nil {
		return err
	}
	rec := memberRecord{
		FormatVersion: recordVersion, Cluster: t.Identity().Cluster, NodeID: leader.NodeID, Name: leader.Name,
		Role: leader.Role, Authority: t.ca.Load().cert.Raw, LeaderAddresses: []string{leader.Address},
	}
	if rec.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the key of this node")
	}
	if rec.Certificate, err = t.ca.Load().issueCert(rec.Cluster, rec.NodeID, key.Public(), false, t.clock.Now()); err != nil {
		return err
	}
	keyFingerprint, err := fingerprint(key.Public())
	if err != nil {
		return err
	}
	if err := writeMember(fsys, dir, &rec); err != nil {
		return err
	}
	return t.Update(ctx, leader.NodeID, func(m *Member) { m.KeyFingerprint = keyFingerprint })
}
