// Package audit keeps who did what at the doors that speak HTTP.
//
// It owns: the file, its bounds and its lines, and what of a request HTTP itself says. It
// must not know protocols: a door says what an action is called, with Note. What changes
// files through a mount is not here, as the kernel does not say who asked.
//
// # File
//
// A line is an object of JSON with the fields of Event. Once the file has more than
// fileBytes it is renamed to FILE.1, and that to FILE.2, and so on; the last is removed. All
// have the mode 0600. A copy of a log on another node is the same files, fed by a Tail. It may
// have a line twice, or out of order; readers sort that out.
//
// The package starts no goroutine.
package audit
