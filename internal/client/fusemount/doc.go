// Package fusemount provides FUSE mounts of remote volumes to the Docker and Kubernetes drivers. The mounts
// outlive the driver, so that restarting or upgrading it does not disturb running containers.
//
// It owns the mount processes, and the repair of their bind mounts in the mount namespaces of containers. It must
// not know what the volumes are used for.
//
// # Processes
//
// Each volume is served by one `strake mount --server` process, however many of its directories are bind-mounted.
// The process runs in the host's namespaces and in a cgroup of its own, so that it is not killed with the
// driver's container. That cgroup is a systemd scope, or Group on a host without systemd.
//
// # Directory layout
//
//	DIR/strake              a copy of this program for the host to run, if the driver is in a container
//	DIR/GENERATION/VOLUME   the FUSE mount of a volume
//	…/VOLUME,generation     the generation of the process that serves it
//	DIR/GENERATION.pem      additional CA certificates
//
// A generation is a hash of the program's version, the server, the token and the CA certificates. When one of
// these changes, a new process takes each mount over where it is. If the old process cannot hand it over, new
// containers get a new mount, and the old one stays until it is unused.
//
// # Repair
//
// A mount whose process has exited is parked, and a new process continues it. It is dead if that does not happen in time.
// Inside a container, Repair stacks a working mount on top of the dead one.
// That does not work in a directory with shared propagation, such as kubelet's: the new mount would
// propagate to all peers of the dead one, and so would its unmount, and kubelet unmounts a subPath only once.
// There Repair inserts the working mount beneath the dead one, and then detaches the dead one.
//
// # State
//
// The kernel's mount tables show which volumes are mounted and where they are used.
// The mount processes keep their spools in the host's usual place, so that any later generation delivers them.
package fusemount
