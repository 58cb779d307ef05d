// Package member manages cluster membership and the authenticated connections between nodes.
//
// It owns the cluster's certificate authority (CA), the table of members and invites, node certificates, and mutual
// TLS. It must not know the messages of the services on these connections, nor drives, volumes or HTTP.
//
// # Identities
//
// The leader has the Table, which is stored in the metadata and contains the CA's key. Every other node has a
// Membership: a file with its number, key and certificate. Connections use TLS 1.3, and both ends present a certificate
// from the CA, with these names:
//
//	node-3.0123…cdef.strake   the node's number, and the cluster's id in 32 hexadecimal digits
//	home.0123…cdef.strake     the leader only
//
// Node numbers are not reused. A member is also identified by its key, so that no certificate matches another node
// after a metadata rollback. The leader checks both against its table on every connection. Other nodes learn the
// members from the leader's heartbeats, and each service declares which callers it admits. Member.Trusted decides which
// nodes may have the store's keys.
//
// Keys are ECDSA on P-256. Certificates last 90 days. The leader renews a node's certificate when 30 days are left, and
// its own at each start.
//
// # Further metadata groups
//
// A further group is any metadata group but group 0. It uses the certificates and ports of the nodes. The server
// name of the TLS handshake selects the group: "group-2", or "home.group-2" for its leader. Both ends check each
// other against the Roster. The leader of such a group has no certificate of its own, since it must be able to
// take over while group 0 cannot sign one. It claims leadership in its hello, and the peer accepts the claim from
// a node that is trusted with the keys. Terms fence a former leader, as in group 0.
//
// # Invites
//
// An invite is "strake-join-1-" followed by these bytes, in base64url without padding (RFC 4648, 5). Numbers are big-endian.
//
//	 0   8  id of the invite
//	 8  16  secret; the leader stores its SHA-256
//	24  32  SHA-256 of the CA certificate
//	56   …  addresses of the leader, HOST:PORT, separated by spaces
//	-4   4  CRC-32C of all bytes before, to detect an incomplete copy
//
// The joining machine checks the CA certificate of the handshake against the invite before it sends the secret. An invite admits
// one machine. Until it expires or the node is removed, that machine may use it again with the same key,
// in case the first reply was lost.
//
// What an invite grants (a Role, or replacing a dead node) is in the leader's table, so the joining machine cannot
// alter it. A replacement inherits the name, role and vote under a new number. The old node is thus refused if it
// returns, and Raft relies on none of its promises.
//
// # Versions
//
// Nodes of releases from OldestRelease on work together, for rolling upgrades. Both ends of a connection check the
// other's release, and refuse an older node as if it were unreachable (TooOldError). Nothing is stored about a refusal,
// so it ends when that node is upgraded. What older releases have stored stays readable.
//
// Each feature that a release within that window would not understand has a Level, the cluster version that it needs.
// The leader raises the cluster version when such a feature is first used, provided that every node supports it
// (Table.RaiseLevel). A new stored format is used at once (leader.RaiseFormat). The version never falls.
// From then on an older node cannot join, lead or serve drives.
//
// # Goroutines
//
// A Server has one per connection, besides those of package rpc, and a second until it knows the caller's release.
package member
