// Package extract lists and copies out the files of a store without a server.
//
// It owns: the choice of volumes across metadata groups, the order of reads, and all that is written to
// the destination. recovery.Source finds the drives and opens the metadata; package readonly reads them.
//
// # Copying
//
// The walk gathers files into a batch. The chunks of a batch are read in the order in which they are
// stored, so that neighbours share a request, and written to files in a private staging directory in
// the destination. After a sync, each complete file is renamed to its path. So a name never has partial
// content, even after a power cut, and the next run can skip files by size and modification time.
//
// Memory depends on the size of a batch and the depth of the tree only. The destination is reached
// through directory descriptors, one name at a time, and symlinks in it are never followed.
package extract
