// Package gateway lets a node serve clients itself, whether or not it leads.
//
// It owns what doors need of the leader there, and both ends of how they get it: the volumes, as sessions that
// are opened on demand, and the catalog, a copy of the users, tokens and volume names. It must not know any
// door's protocol, where bytes are stored, or how the leader is elected.
//
// # The catalog's lease
//
// A node trusts its catalog for leaseTerm from the moment it asked for it, and asks again all the time. The
// leader answers only after a majority has confirmed it (D9), and holds the answer back for a moment unless
// there is news. Each change of the catalog, and each revocation, begins a round. The command that caused it
// returns when every node has reported that round as done, or its lease has run out (D19). A new leader
// assumes that every trusted node has a lease of the old one.
//
// Without a lease, requests wait, and the node's proxy forwards new clients.
//
// Run is the node's end and Leases the leader's. They speak JSON over HTTP, through a gate that admits trusted
// nodes only.
package gateway
