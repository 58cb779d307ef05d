// Package fusemount mounts volumes of a server elsewhere for programs that may end sooner than the mounts: the drivers of
// Docker and Kubernetes.
//
// It owns: the processes behind such mounts, and what of them other mount namespaces, which are containers, have. It must not
// know what the volumes are for.
//
// # Processes
//
// Each Strake volume has one process, `strake mount --server`, however many directories of it are shown. It runs in the
// namespaces of the machine and in a control group of its own, so that no container takes it along when that ends: a scope of
// systemd, or Group where there is no systemd.
//
// # Where things lie
//
//	DIR/strake              this program, where it is in a container: for the machine to start
//	DIR/GENERATION/VOLUME   a Strake volume
//	DIR/GENERATION.pem      the authorities to trust
//
// A generation is a version of this program with a server and a token. What a program of another generation had mounted
// stays until nobody uses it, and new users get a new mount.
//
// # Repair
//
// A container gets a living mount on top of a dead one. In a shared directory, such as kubelet's, that would not do: the
// mount would propagate to all peers of the dead one, and so would its unmount, and kubelet unmounts a subPath only once.
// There the living mount goes beneath the dead one, which is then detached.
//
// # State
//
// There is none that could be lost: the kernel's tables of mounts say what is mounted, and who has it.
package fusemount
