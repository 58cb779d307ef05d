package member

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Role is what the administrator allows a node to be. Whether it votes now is Member.Voter.
type Role string

// The roles.
const (
	// RoleStorage serves drives, and gets the keys only if the administrator names it as a voter. Every node
	// that joined with an earlier release has this role.
	RoleStorage Role = ""
	// RoleFull serves drives and clients. It is trusted with the keys, and may be chosen as a voter.
	RoleFull Role = "full"
	// RoleGateway serves clients, with keys that it keeps in memory. It has no drives and never votes.
	RoleGateway Role = "gateway"
	// RoleWitness votes. It has neither drives nor keys, and never serves as the leader.
	RoleWitness Role = "witness"
)

// ParseRole is the inverse of Role.Name. It returns fsapi.Invalid for an unknown name.
func ParseRole(name string) (Role, error) {
	for _, r := range []Role{RoleFull, RoleStorage, RoleGateway, RoleWitness} {
		if r.Name() == name {
			return r, nil
		}
	}
	return "", fsapi.Errorf(fsapi.Invalid, "%q is not a role: want full, storage, gateway or witness", name)
}

// Name is the role as people write it.
func (r Role) Name() string { return cmp.Or(string(r), "storage") }

// HasDrives reports whether a node with this role has drives.
func (r Role) HasDrives() bool { return r == RoleStorage || r == RoleFull }

// ErrNoDrives refuses a drive on a node whose role has none.
func ErrNoDrives(name string, r Role) error {
	return fsapi.Errorf(fsapi.Invalid,
		"node %s is a %s, and holds no data: give it no [[drive]] and no --drive. For a node with drives, join with an invite of 'strake cluster invite --role full' or '--role storage'",
		name, r.Name())
}

// Trusted reports whether the node may have the store's keys, and so serve clients itself.
func (m *Member) Trusted() bool {
	return m.Role == RoleFull || m.Role == RoleGateway || m.Role == RoleStorage && (m.Voter || m.Leader)
}
