package docker

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client/kernelmount"
)

// mountFlags lists the options of mount(8) that mount(2) takes as flags, or not at all.
var mountFlags = map[string]uintptr{
	"ro": syscall.MS_RDONLY, "nosuid": syscall.MS_NOSUID, "nodev": syscall.MS_NODEV, "noexec": syscall.MS_NOEXEC,
	"noatime": syscall.MS_NOATIME, "nodiratime": syscall.MS_NODIRATIME, "relatime": syscall.MS_RELATIME, "sync": syscall.MS_SYNCHRONOUS,
	"rw": 0, "suid": 0, "dev": 0, "exec": 0, "atime": 0, "defaults": 0, "_netdev": 0, "nofail": 0,
}

// mountPlan calls mount(2) directly, for images that lack mount(8).
func mountPlan(p kernelmount.Plan) error {
	var flags uintptr
	var rest []string
	for o := range strings.SplitSeq(p.Options, ",") {
		if bit, ok := mountFlags[o]; ok {
			flags |= bit
		} else {
			rest = append(rest, o)
		}
	}
	if err := syscall.Mount(p.Source, p.Dir, p.Type, flags, strings.Join(rest, ",")); err != nil {
		return fmt.Errorf("mount %s at %s by %s: %w", p.Source, p.Dir, p.Type, err)
	}
	return nil
}

// initialPIDNamespace identifies the host's PID namespace (PROC_PID_INIT_INO in proc_ns.h).
const initialPIDNamespace = "pid:[4026531836]"

// inHostPIDNamespace reports whether the plugin can see all processes, and so inspect all containers.
func inHostPIDNamespace() bool {
	ns, err := os.Readlink("/proc/self/ns/pid")
	return err == nil && ns == initialPIDNamespace
}
