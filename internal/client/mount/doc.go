// Package mount mounts a volume of a remote server on this machine, and unmounts it once the server has saved all
// that was written. A control socket lets another process ask for the unmount and wait for its result.
//
// It does not know how the server is found: Options.Dial does that.
package mount
