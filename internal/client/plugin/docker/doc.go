// Package docker implements Docker's volume plugin protocol, for Docker and Podman, as a client of a Strake
// server.
//
// It owns: the VolumeDriver calls and the mounts that they make on this machine. It must not know how a server
// stores data.
//
// # State
//
// The plugin can be killed at any time without losing state. The server has the catalog: each directory or
// symlink in Options.Path of a Strake volume is a Docker volume. The kernel has the mount table. The references
// to each mount, one per ID in a Mount request, are files below Options.Mounts that are valid until a reboot.
//
// Each machine lists the volumes that it uses in a lease file on the server, which keeps other machines from
// removing them. A lease expires if it is not renewed within leaseDuration.
//
// # Mounts
//
//	MOUNTS/NAME              the mount point of a Docker volume, which containers bind-mount
//	MOUNTS/.volumes/VOLUME   a FUSE mount of a Strake volume, served by a local server
//	MOUNTS/.volumes/…        a FUSE mount of a remote server, managed by package fusemount
//	MOUNTS/.users/BOOT/NAME  one file per reference to a Docker volume
//
// A FUSE or 9P mount stays dead after its server was killed and restarted. The plugin then mounts the volume
// again, and replaces the dead mount in every container that has it.
//
// # Locks
//
// Driver.locks serializes the calls for each Docker volume. Driver.sharedMu is held while a Strake volume is
// mounted or unmounted, and Driver.leaseMu while the lease file is written. They are acquired in that order.
package docker
