package member

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// Revocation proves that a node was removed from the cluster. Every node keeps these outside the metadata, so that a
// restore of the metadata does not undo a removal. It is a MAC under the store key, which a storage node cannot forge.
type Revocation string

// revokedKey is the KeyFingerprint of a member that is refused. No key has it.
const revokedKey = "revoked"

// Revoked reports whether the node was removed after the backup from which the table was restored. It stays in the
// table, because the restored metadata still refers to its drives.
func (m *Member) Revoked() bool { return m.KeyFingerprint == revokedKey }

func (t *Table) revocationOf(m *Member) Revocation {
	mac := hmac.New(sha256.New, t.storeKey)
	fmt.Fprintf(mac, "strake node revocation v1 %d %s", m.NodeID, m.KeyFingerprint)
	return Revocation(hex.EncodeToString(mac.Sum(nil)[:16]))
}

// WasRemoved reports whether one of the last maxRemoved nodes that were removed had this name.
func (t *Table) WasRemoved(name string) bool {
	return slices.ContainsFunc(t.record().Removed, func(m Member) bool { return m.Name == name })
}

// Revocations returns those of the last maxRemoved nodes that were removed.
func (t *Table) Revocations() (list []Revocation) {
	for _, m := range t.record().Removed {
		list = append(list, t.revocationOf(&m))
	}
	return list
}

// Revoke refuses from now on the members that list proves to be removed, and returns them. It spares the leader, and
// with spareVoters the voters, without which a running Raft group could lose its quorum.
func (t *Table) Revoke(ctx context.Context, list []Revocation, spareVoters bool) (revoked []Member, err error) {
	err = t.updateRecord(ctx, func(r *tableRecord) error {
		for i, m := range r.Members {
			spared := m.Leader || m.Voter && spareVoters
			if !spared && slices.Contains(list, t.revocationOf(&m)) {
				r.revoke(i)
				revoked = append(revoked, m)
			}
		}
		return nil
	})
	return revoked, err
}

// revoke refuses the key of r.Members[i].
func (r *tableRecord) revoke(i int) {
	r.noteRemoved(r.Members[i])
	r.Members[i].KeyFingerprint = revokedKey
}

func (r *tableRecord) noteRemoved(m Member) {
	if !m.Revoked() { // otherwise it is listed already, with its real key
		r.Removed = append(r.Removed, m)
		r.Removed = r.Removed[max(len(r.Removed)-maxRemoved, 0):]
	}
}
