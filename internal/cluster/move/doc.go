// Package move moves a volume to another metadata group while it is in use.
//
// The target group creates a replica of the volume, with its snapshots and trash. When the replica has nearly
// caught up, and has the copies that the source's policies ask for, the switch begins: doors pause, the source is frozen,
// and the replica receives the last changes, is promoted and takes over the sessions. Then the volume's route changes in
// one transaction. The last changes have their write quorum then, like new writes. A source in a further group is deleted
// only when they have all their copies.
//
// The leader of the first group drives all moves and stores a record of each. Every step can be repeated: a crash leaves
// at most one writable copy. The package reaches both copies only through their groups' REST endpoints, and leaves
// replication to package site and routes to package route.
package move
