// Package readonly reads a store from some of its drives, and changes none of them. Drills and
// 'strake extract' are built on it.
//
// It owns: the wrapper that refuses writes to a drive, the restore of metadata copies into a scratch
// directory, and paged reads of directories and extents. It must not know how drives are found or
// opened, nor how a keyring is unlocked.
package readonly
