package peer

// Calls of MemberService for nodes that serve clients themselves. The leader refuses them with
// fsapi.Unauthorized unless the node is member.Member.Trusted.
const (
	OpKeys = 35 // answered with Keys
)

// Keys are the store's keys, unwrapped. A node keeps them in memory only.
type Keys struct {
	Plain      []byte `json:"plain"` // as of keyring.Keyring.Export
	Generation uint64 `json:"generation,string"`
}
