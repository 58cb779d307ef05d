// Package audit records the requests to the HTTP doors: the user, the action, the resource and the result.
//
// The package manages the log files, and takes the address, method, path and status from HTTP. It must not
// depend on protocols: each door adds the user and its own name for the action with Note. Changes through a
// mount are not recorded, because the kernel does not identify the person behind them.
//
// # File
//
// Each line is an Event in JSON. A file that reaches Options.FileBytes is rotated to FILE.1, that one to
// FILE.2, and so on, and the oldest is dropped. All files have mode 0600. A copy of the log on another node has
// the same format and is fed by a Tail. Its lines may be duplicated or out of order, so readers sort and
// deduplicate them.
//
// The package starts no goroutine.
package audit
