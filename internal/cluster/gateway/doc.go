// Package gateway lets a trusted node serve clients itself, whether or not it leads.
//
// It gives the node's doors the volumes, as sessions with the leader that are opened on demand, and the catalog,
// a copy of the users, tokens and volume names. It must not know any door's protocol, where bytes are stored, or
// how the leader is elected.
//
// # The catalog's lease
//
// A node trusts its catalog for leaseTerm from the moment it sent a renewal, and renews continuously. A renewal
// is a long poll: the leader delays its reply briefly unless the catalog has changed, and replies only after a
// majority has confirmed its leadership (D9).
//
// Each change of the catalog, and each revocation, begins a round. The command that caused it returns when every
// node has reported that round as done or its lease has expired, so no node honours a revoked right afterwards
// (D19). A new leader assumes that every trusted node holds a lease from its predecessor.
//
// Without a lease, requests wait, and the node's proxy forwards new clients.
//
// Run is the node's end and Leases the leader's. They speak JSON over HTTP, through a gate (an in-process
// listener, see package forward) that admits trusted nodes only.
package gateway
