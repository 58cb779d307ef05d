// Package route maps volumes to metadata groups, and forwards requests to the group that has a volume.
//
// A cluster can shard its metadata by volume over several Raft groups. Group 0, the first group, owns the
// namespace of volumes and serves the clients. For each volume in any other group, called a further group, it
// stores a route: the name and ID that clients use, the group, and the volume's remote name in that group.
// Doors reach a routed volume through a session that is opened on demand. Mounts, REST requests and commands
// are forwarded to the group's leader.
//
// No transaction spans two groups. A route therefore records the intent to create or delete a volume first, and
// a periodic repair reconciles the routes with each group's volumes. Repair never deletes a volume unless a
// user has asked for that.
//
// Volumes of the first group have no route. The package does not know how groups are created or volumes are
// copied: package move calls Repoint when a copy is complete.
package route
