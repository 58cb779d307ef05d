package disk

import (
	"errors"
	"fmt"
	"os"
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
	// Parent is the parent process if that runs the same program, as a proxy does that forks for each connection.
	Parent int `json:"parent,omitempty"`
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
	c := thisMachine()
	c.PID = pid
	if program, parent := readProcess(pid); parent != 0 {
		if parentProgram, _ := readProcess(parent); parentProgram == program {
			c.Parent = parent
		}
	}
	return c
}

// readProcess returns the program's name and the parent of a process, or zero values if /proc does not show it.
func readProcess(pid int) (program string, parent int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(status)) {
		switch key, value, _ := strings.Cut(line, ":"); key {
		case "Name":
			program = strings.TrimSpace(value)
		case "PPid":
			parent, _ = strconv.Atoi(strings.TrimSpace(value))
		}
	}
	return program, parent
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

// HasExited reports whether c is a process of this machine that has ended, and so cannot reconnect.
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

// Is reports whether c and other are the same client. A machine may have been renamed in between.
func (c Client) Is(other Client) bool {
	return c.Address == other.Address && c.Boot == other.Boot && c.PID == other.PID
}

// mayBe reports whether c and other can be one client in two guises. An address can change with the client's route or
// proxy, especially in a failover.
func (c Client) mayBe(other Client) bool {
	sameProxy := c.Parent != 0 && c.Parent == other.Parent && c.Boot == other.Boot
	return sameProxy || c.Address != "" && other.Address != ""
}
