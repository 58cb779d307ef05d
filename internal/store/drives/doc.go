// Package drives owns the drives of one open store: their records, opening and claiming them, their
// health and capacity, and protection against rollback (D17).
//
//   - [Table] answers questions about drives, and hands out copies.
//   - [Manager] opens, adds, changes, replaces and removes drives, and runs the health loop.
//   - [Guard] compares the drives with the metadata, and holds the store read-only if they are newer.
//   - [Sharing] gives all metadata groups the drives of group 0, and divides their limits.
//   - [CloseProbe] lets a closing store skip drives that hang.
//
// The package knows nothing of volumes, of how backups are written or restored, or of cluster
// membership. It reaches the drives of other nodes through [Nodes], and the layers above through the
// functions in [Options].
//
// Lock order:
//
//	Manager.changing
//	  Table.mu
//
// No lock but Manager.changing is held while a drive is opened: that may take as long as a mount hangs.
package drives
