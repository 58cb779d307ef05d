// Package kernelmount mounts NFS and 9P exports with the kernel's own clients.
//
// It owns the mount options, the order in which NFS versions are tried, the checks for prerequisites, and the
// advice that users get when one is missing. It must not know Strake's configuration or API: the caller supplies
// the server's address.
//
// It runs mount(8), so that the exact command can be printed, and tools such as umount(8) work as usual.
package kernelmount
