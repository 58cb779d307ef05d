// Package ondemand provides a vfs.FS that opens its volume at the first call and can close it again when it is
// idle, so that an unused volume costs nothing.
//
// The package decides only when the volume is open. It must not know how or where the volume is opened. File
// and directory handles are those of the underlying volume and are not tracked here: Volume.Idle reports
// whether any is open.
//
// # Goroutines
//
// One goroutine runs during each attempt to open the volume. Concurrent calls share that attempt, and retry
// until Options.Timeout has passed.
package ondemand
