package disk

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/host"
)

// Client identifies a user of a disk across its connections, as far as that is possible: NBD has no client names.
// The zero value is an unknown process at a Unix socket.
type Client struct {
	Address string `json:"address,omitempty"` // over TCP, without the port

	// At a Unix socket.
	Host string `json:"host,omitempty"`
	Boot string `json:"boot,omitempty"`
	PID  int    `json:"pid,omitempty"`
	// Direct means that the process is known to be the client itself. Any other process may be a tunnel, and any address
	// a router, with several clients behind it that can return by another way.
	Direct bool `json:"direct,omitempty"`
}

var thisMachine = sync.OnceValue(func() Client {
	name, _ := os.Hostname() // without it, a reboot ends no reservation early
	return Client{Host: name, Boot: host.BootID()}
})

// Process returns the Client of a process on this machine. pid is 0 if it is unknown.
func Process(pid int) Client {
	if pid == 0 {
		return Client{}
	}
	program := programOf(pid)
	if program == "nbd-client" && isForked(pid) { // its daemon reconnects a device that another process has attached
		return Client{}
	}
	c := thisMachine()
	c.PID, c.Direct = pid, isDirect(program)
	return c
}

// isDirect reports whether a program uses a disk itself, and never takes over a session from another process. That
// excludes qemu-nbd, qemu-storage-daemon and nbdkit, whose own clients can outlive them.
func isDirect(program string) bool {
	switch program {
	case "nbd-client", "qemu-kvm", "kvm", "qemu-img", "qemu-io", "nbdcopy", "nbdfuse", "fio":
		return true
	}
	return strings.HasPrefix(program, "qemu-system-")
}

// programOf returns the name by which a process was started, or "" if /proc does not show it.
func programOf(pid int) string {
	args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	first, _, _ := strings.Cut(string(args), "\x00")
	_, name := path.Split(first)
	return name
}

// isForked reports whether a process may have been forked without starting a program.
func isForked(pid int) bool {
	const (
		flagsField = 6    // counted from the end of the name: see proc_pid_stat(5)
		forkNoExec = 0x40 // PF_FORKNOEXEC
	)
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= flagsField {
		return true
	}
	flags, err := strconv.ParseUint(string(fields[flagsField]), 10, 64)
	return err != nil || flags&forkNoExec != 0
}

// String names the client in messages.
func (c Client) String() string {
	switch {
	case c.Address != "":
		return c.Address
	case c.PID != 0:
		return fmt.Sprintf("process %d on %s", c.PID, c.Host)
	}
	return "an NBD client"
}

// HasExited reports whether c is a process of this machine that has ended.
func (c Client) HasExited() bool {
	here := thisMachine()
	if c.PID == 0 || c.Host != here.Host {
		return false
	}
	if c.Boot != here.Boot {
		return true
	}
	p, err := os.FindProcess(c.PID)
	if err != nil {
		return false
	}
	defer func() { _ = p.Release() }()
	return errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// IsGone reports whether c has exited, and has left no client behind that could reconnect.
func (c Client) IsGone() bool { return c.Direct && c.HasExited() }

// Is reports whether c and other are the same process or address. A machine may have been renamed in between.
func (c Client) Is(other Client) bool {
	return c.Address == other.Address && c.Boot == other.Boot && c.PID == other.PID
}

// mayBe reports true unless c and other are proven to be different clients.
func (c Client) mayBe(other Client) bool {
	if c.Is(other) || c == (Client{}) || other == (Client{}) {
		return true
	}
	return !c.Direct && !other.Direct // a direct client makes all its connections itself
}
