// Package volumes keeps the table of open volumes. It creates, finds and deletes them, manages their keys, and
// runs their snapshot schedules. Doors find every volume here.
//
// It also frees space when the drives are full (see Space). Trash and snapshots "give way" if they may be deleted
// early for that, and the snapshots that may are called spare.
//
// It does not know metadata groups, moves or site replicas. Those supply a Router and the hooks in Options,
// and use a volume's fence and Halt.
package volumes
