package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/bench/rig"
	"github.com/strakefs/strake/test/vm"
)

// The virtual machine runs this program with clientArg. That connects to controlAddress, and answers each order.
const (
	clientArg      = "client"
	clientAddress  = "10.9.0.2"
	controlAddress = vm.Server + ":7000"
)

// The steps that are not rows.
const (
	stepMount   = "mount"
	stepUnmount = "unmount"
)

// export is what a client mounts.
type export struct{ Path, MountPort string }

// order is what the client does next.
type order struct {
	Step    string // or the name of a row
	Export  export
	Version string
	Load    load
}

// answer says how an order went.
type answer struct {
	Seconds float64 // by the client's clock
	Error   string
}

// patience is how long the machine may take to boot, or for an order.
const patience = 5 * time.Minute

// client is the virtual machine, as the host sees it.
type client struct {
	dir     string
	machine *exec.Cmd
	ended   chan struct{}
	conn    net.Conn
	answers *json.Decoder
}

func bootClient(ctx context.Context, dir string) (*client, error) {
	c := &client{dir: filepath.Join(dir, "vm"), ended: make(chan struct{})}
	args, err := c.prepare(ctx)
	if err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", controlAddress)
	if err != nil {
		return nil, err
	}
	// The kernel and its programs are processes that call each other for each system call. That is fastest on one processor.
	c.machine = exec.Command("taskset", append([]string{"--cpu-list", strconv.Itoa(lastCPU())}, args...)...)
	c.machine.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := c.machine.Start(); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	go func() {
		_ = c.machine.Wait() // it is killed
		_ = l.Close()
		close(c.ended)
	}()
	context.AfterFunc(ctx, c.kill)
	late := time.AfterFunc(patience, c.kill)
	defer late.Stop()
	if c.conn, err = l.Accept(); err != nil {
		c.close()
		return nil, c.explain(errors.New("the virtual machine did not start the client"))
	}
	c.answers = json.NewDecoder(c.conn)
	go func() {
		<-c.ended
		_ = c.conn.Close() // a machine that is killed closes nothing
	}()
	return c, nil
}

// lastCPU is the highest processor that this process may use.
func lastCPU() (last int) {
	var allowed unix.CPUSet
	_ = unix.SchedGetaffinity(0, &allowed) // then it is 0, which taskset may refuse
	for cpu, left := 0, allowed.Count(); left > 0; cpu++ {
		if allowed.IsSet(cpu) {
			last, left = cpu, left-1
		}
	}
	return last
}

// prepare makes the machine's network and files, and returns its command line.
func (c *client) prepare(ctx context.Context) ([]string, error) {
	root, err := vm.Root()
	if err == nil {
		_, err = os.Stat(root)
	}
	if err != nil {
		return nil, fmt.Errorf("no virtual machine: run 'tools/needs vm': %w", err)
	}
	self, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = errors.Join(os.Mkdir(c.dir, 0o700), os.WriteFile(filepath.Join(c.dir, "bench"), self, 0o700),
			rig.Commands(ctx, "ip tuntap add tap0 mode tap", "ip address add "+vm.Server+"/24 dev tap0", "ip link set tap0 up"))
	}
	if err != nil {
		return nil, err
	}
	return vm.Boot{Root: root, Dir: c.dir, Device: "tap0", Address: clientAddress,
		Script: "modprobe -a nfs nfsv3 nfsv4 9p 9pnet_fd && /vm/bench " + clientArg}.Prepare()
}

// do returns how long the client took for an order.
func (c *client) do(o order) (seconds float64, err error) {
	var a answer
	defer c.nudge()()
	err = errors.Join(c.conn.SetDeadline(time.Now().Add(patience)), json.NewEncoder(c.conn).Encode(o))
	if err == nil {
		err = c.answers.Decode(&a)
	}
	if err != nil {
		return 0, c.explain(err)
	}
	if a.Error != "" {
		return 0, errors.New(a.Error)
	}
	return a.Seconds, nil
}

// nudgeEvery bounds what a missed interrupt costs.
const nudgeEvery = 100 * time.Microsecond

// nudge keeps interrupting the machine, until stop is called.
func (c *client) nudge() (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() { vm.Nudge(c.machine.Process, nudgeEvery, stopped.Load) })
	return func() {
		stopped.Store(true)
		wg.Wait()
	}
}

// explain adds what the machine has printed.
func (c *client) explain(err error) error {
	output, _ := os.ReadFile(filepath.Join(c.dir, "output")) // none is nothing
	return fmt.Errorf("%w\n%s", err, output)
}

func (c *client) kill() {
	select {
	case <-c.ended:
	default:
		_ = syscall.Kill(-c.machine.Process.Pid, syscall.SIGKILL) // it may have ended just now
	}
}

func (c *client) close() {
	c.kill()
	<-c.ended
}
