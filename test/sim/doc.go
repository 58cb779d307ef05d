// Package sim simulates what no test machine has: thousands of drives, clients on many machines, and years of
// failures.
//
// It owns: the bottom, which is drives, disks of logs, networks and clocks, and what goes wrong with them. It must
// not decide anything that Strake decides: placement, repair, metadata, Raft, sessions and the file system of clients
// are the real ones.
//
// There are three simulations.
//
//	store      one leader over many drives, which break. Real placement, metadata, upkeep and tasks: how long until
//	           every segment is whole again?
//	years      drives and racks that fail for as long as it takes to lose a segment. Real placement: does
//	           internal/store/durability say the same?
//	cluster    machines that take turns as leader, and clients that work there while sites lose their power, the
//	           network is slow, and a version crashes. All of the above is real, with Raft, sessions and package
//	           vfs/remote: how long do clients wait, and is there all that they were told is saved?
//
// store and cluster live in a bubble of testing/synctest, whose time passes only while everybody waits. So
// a processor takes no time in them, and what a processor cannot do they do not find out. Calls of drives, of the
// log's disk and of the network take time; locks held meanwhile must be such that a bubble's time passes under.
//
// A simulated segment of a store stands for many real ones: sizes and rates are those of these.
//
// # Seeds
//
// All that happens is drawn from the seed. years has no goroutines and repeats exactly. The others repeat exactly in the
// binary that tools/scale builds (package test/chaos/repeat says how), and nearly in any other.
package sim
