package member

// Role is what the administrator allows a node to be. Whether it votes now is Member.Voter.
type Role string

// The roles. All but RoleStorage need LevelRoles.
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

// Trusted reports whether the node may have the store's keys, and so serve clients itself.
func (m *Member) Trusted() bool {
	return m.Role == RoleFull || m.Role == RoleGateway || m.Role == RoleStorage && (m.Voter || m.Leader)
}
