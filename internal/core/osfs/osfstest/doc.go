// Package osfstest simulates disks. Mem is an in-memory osfs.FS that can be cloned in the state that a power
// cut would leave. Fault wraps any osfs.FS and fails, tears or delays its calls.
//
// It owns these two types and the rules that select faults. It must not know what the files contain.
package osfstest
