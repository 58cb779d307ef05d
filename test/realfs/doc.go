// Package realfs tests directory drives on real file systems, whose disks are damaged, pulled and returned below the kernel (D35).
//
// It owns: the list of file systems, the list of faults, and the tests that take every pair of them. It must not inject errors
// into Strake itself.
package realfs
