package console

import (
	"log"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

const (
	childEnv   = "STRAKE_CONSOLE_CHILD" // marks the process that has the namespaces
	lanAddress = "192.168.77.1"         // of this machine, in a network that leads nowhere
)

// isolated reports whether the tests have a network and mounts of their own, so that a server may be opened.
func isolated() bool { return os.Getenv(childEnv) != "" }

// TestMain runs the tests again in namespaces of their own, where it can.
func TestMain(m *testing.M) {
	// Chromium aborts its requests when an address or link changes. So the links get no IPv6 addresses, which appear a
	// second or two later, and the tests wait until the kernel has noticed the carrier.
	const network = "ip link set lo up && ip link add lan0 type veth peer name lan1 && ip addr add " + lanAddress + "/24 dev lan0 && " +
		"for link in lan0 lan1; do ip link set $link addrgenmode none; ip link set $link up; done && ip route add default dev lan0 && " +
		"until [ $(ip link show type veth | grep -c 'state UP') = 2 ]; do sleep 0.1; done"
	if isolated() || exec.Command("unshare", "--net", "--mount", "sh", "-c", network).Run() != nil {
		os.Exit(m.Run())
	}
	self, err := os.Executable()
	if err != nil {
		log.Fatal(err)
	}
	cmd := exec.Command("unshare", append([]string{"--net", "--mount", "sh", "-c", network + ` && exec "$@"`, "sh", self}, os.Args[1:]...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), childEnv+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		log.Fatal(err)
	}
}
