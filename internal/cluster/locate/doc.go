// Package locate lets the nodes of a cluster find each other, and see which are missing, while they have no leader.
//
// It owns: the greeting between any two nodes, the rule for using a voter's new address before a leader has recorded
// it, and the search by multicast DNS. It must not know Raft, drives or HTTP.
//
// # Addresses
//
// The member table has each node's address, and only the leader changes it. A node that gets no heartbeats greets all
// addresses that it knows, in rounds. It gets more of them from the nodes that greet it, from their answers, from the
// local network, and from 'strake cluster find'. These are only candidates: mutual TLS proves which node answers there.
//
// Once it has found the leader, the node registers there. If there is none, voters use each other's new addresses for
// Raft, so that they can elect one, which records them. Such a redirection ends a minute after the last round.
// A voter that is configured with its recorded address is redirected only by an administrator: it may merely have a
// second network, which the cluster is not meant to use.
//
// # Clones
//
// A copy of a voter's data directory on another machine looks like a voter that has moved, and could complete a second
// majority (D17). So a voter is not redirected while it answers at its old address, or while two processes answer for
// it. Beyond that, one of these must hold:
//
//   - so many voters answer that the others and an original could not form a majority;
//   - it runs on the machine that had the old address, by the hardware address of its network interface;
//   - an administrator has named the new address.
//
// A node that finds another process with its own identity at its recorded address is a clone, and takes no more part.
//
// # Calls
//
// The service is "locate". Requests and answers are JSON.
//
//	call 1  Greeting, answered with Greeting; for nodes
//	call 2  answered with the hosts at which the node is reached; needs no certificate
//
// The service "census" has one call, answered with Holdings. Recoveries, leaders and package history use it.
//
// # Goroutines and locks
//
// Finder.Run and Beacon.Run block; a round has one goroutine for each address. All mutexes are innermost.
package locate
