// Package member is who belongs to a cluster, and how its members reach each other.
//
// It owns: the cluster's certificate authority, the table of members and invites, the
// certificates of nodes, and the TLS connections between them. It must not know what services
// say over these connections, nor drives, volumes or HTTP.
//
// # Who is who
//
// One node is the leader: it has the table, in the log of the metadata, and the authority's key in
// it. All others have a Membership: a file with their number, their key and their certificate. A
// connection is TLS 1.3, and both ends show a certificate of the authority. It has two names:
//
//	node-3.0123…cdef.strake  the node's number, and the cluster's id in 32 hexadecimal digits
//	home.0123…cdef.strake    of the leader alone
//
// A number is never given to another node, and a member is known by its key as well: after the
// metadata was set back, no certificate stands for somebody else. The leader compares both with
// its table at every connection. Other nodes know the members from the leader's heartbeats, and each
// of their services says whom it admits. Member.Trusted decides who may have the keys of the store.
//
// Keys are ECDSA on P-256. Certificates last 90 days; the leader renews that of a node over the
// connection it has to it, when 30 days are left, and its own at each start.
//
// # Invites
//
// An invite is "strake-join-1-" and, in base64url without padding (RFC 4648, 5), these bytes.
// Numbers are big-endian.
//
//	0   8   id of the invite
//	8   16  secret, of which the leader keeps the SHA-256
//	24  32  SHA-256 of the authority's certificate
//	56  …   addresses of the leader, HOST:PORT, with a space between them
//	-4  4   CRC-32C of all before: a part that was not copied is noticed
//
// Who joins sees the authority's certificate in the handshake, and compares it with the invite
// before it sends the secret. An invite lets one machine in. Until it ends, that machine may use
// it again, with the same key, as the first answer may have been lost.
//
// What an invite grants (a Role, or the place of a dead node) is in the leader's table, not in its text: the
// machine that joins has no say in it. A replacement takes the name, the role and the vote under a new number, so
// that the old node is refused if it returns, and Raft counts on nothing that it promised.
//
// # Versions
//
// Nodes of different releases work together, so that machines can be upgraded one after the other.
// What an older release would not understand belongs to a Level. The cluster has one, too, in a record
// of its own. The leader raises it when something new is used for the first time, if every node has said
// that it knows that (Table.Use), and it never falls. From then on a node that knows less is refused: it
// cannot join, be the leader, or have its drives used. Until then every node may go back to the older
// release.
//
// # Goroutines
//
// A Server has one for each connection, besides those of package rpc.
package member
