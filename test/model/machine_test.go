//go:build linux

package model

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	public "github.com/strakefs/strake/client"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/test/servers"
)

const subnet, loopback = "10.20.0.", "127.0.0.1"

// Sizes of disks in bytes. A tmpfs takes only the memory that is used.
const (
	largeDisk = 8 << 30
	smallDisk = 48 << 20
)

// newDisk mounts an empty disk at dir, in the place of the one that is there.
func newDisk(dir string, size int) error {
	_ = unix.Unmount(dir, unix.MNT_DETACH) // there may be none
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return unix.Mount("disk", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=755", size))
}

// wipe deletes everything on a disk, which stays mounted.
func wipe(dir string) error {
	for {
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) == 0 {
			return err
		}
		for _, e := range entries {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil && !errors.Is(err, unix.ENOTEMPTY) { // a server may be writing
				return err
			}
		}
	}
}

// copyDisk makes to a copy of from.
func copyDisk(from, to string) error {
	if err := errors.Join(os.MkdirAll(to, 0o755), wipe(to)); err != nil {
		return err
	}
	return run(exec.Command("cp", "-a", from+"/.", to))
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

func ip(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	return run(cmd)
}

// process is a server or a remote mount.
type process struct {
	*os.Process
	ended chan struct{}
}

func (p *process) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// end sends a signal and waits for the process. A nil process has ended.
func (p *process) end(s syscall.Signal) {
	if p != nil {
		_ = p.Signal(s) // it may have ended
		<-p.ended
	}
}

// processes are all that a story has started. Safe for concurrent use.
type processes struct {
	mu  sync.Mutex
	all []*process
}

// start starts a command whose output is appended to the file log.
func (ps *processes) start(cmd *exec.Cmd, log string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd.Process, make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the log says why it ended
		close(p.ended)
	}()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.all = append(ps.all, p)
	return p, nil
}

func (ps *processes) killAll() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.all {
		_ = p.Kill() // it may have ended
	}
}

// drive is a drive of the store.
type drive struct {
	name    string // as the store lists it
	tier    string
	disk    string // mount point; of a bucket or a built-in drive, the directory that has its files
	bucket  bool
	builtin bool // it is in the data directory, and not on a disk of its own
}

func (d drive) path() string {
	switch {
	case d.bucket:
		return bucketURL
	case d.builtin:
		return d.disk
	}
	return d.disk + "/strake"
}

// unplug hides the disk of a stopped server under an empty mount point, until plug.
func (d drive) unplug() error { return unix.Mount("none", d.disk, "tmpfs", unix.MS_RDONLY, "") }
func (d drive) plug() error   { return unix.Unmount(d.disk, unix.MNT_DETACH) }

func each(drives []drive, fn func(drive) error) (err error) {
	for _, d := range drives {
		err = errors.Join(err, fn(d))
	}
	return err
}

func driveNames(drives []drive) (names []string) {
	for _, d := range drives {
		names = append(names, d.name)
	}
	return names
}

// except is a copy of list without the elements of gone.
func except[T comparable](list []T, gone ...T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(e T) bool { return slices.Contains(gone, e) })
}

// The bucket of a story, and the access key and secret for it.
const (
	bucketAddress = subnet + "254:7070"
	bucketURL     = "s3://bucket/strake?endpoint=http://" + bucketAddress + "&path-style=true&region=us-east-1"
	bucketKey     = "strakekey"
)

// serveBucket starts an S3 server whose one bucket is the directory dir, with a file for each object.
// Stores reach it through w.provider.
func serveBucket(w *world, dir string) (err error) {
	const behindProxy = loopback + ":7071"
	objects := w.root + "/objects"
	if err := errors.Join(os.MkdirAll(objects+"/bucket", 0o755), os.Symlink(objects+"/bucket", dir)); err != nil {
		return err
	}
	cmd := exec.Command(w.s3Program, "--access", bucketKey, "--secret", bucketKey, "--port", behindProxy, "--quiet", "posix", objects)
	if _, err := w.processes.start(cmd, objects+".out"); err != nil {
		return err
	}
	w.await("the S3 server listens", func() error {
		c, err := net.Dial("tcp", behindProxy)
		if err != nil {
			return err
		}
		return c.Close()
	})
	w.provider, err = servers.NewSwitch(bucketAddress, behindProxy)
	return err
}

// machine is a host with a network namespace, a disk for its data directory, and drives.
type machine struct {
	w       *world
	name    string
	member  string // its name in the cluster: after a recovery, that of the last leader
	address string
	network *os.File
	disk    string // mount point
	drives  []drive
	server  *process // nil: it is switched off
	api     *client.Client
	library *public.Client
}

func (m *machine) data() string   { return m.disk + "/data" }
func (m *machine) config() string { return m.w.root + "/" + m.name + ".toml" }
func (m *machine) log() string    { return m.w.root + "/" + m.name + ".log" }

// disks are the mount points that a backup or a clone of the machine includes. A single server's drives are apart from it.
func (m *machine) disks() []string {
	disks := []string{m.disk}
	for _, d := range m.drives {
		if m.w.kind == cluster && !d.builtin {
			disks = append(disks, d.disk)
		}
	}
	return disks
}

// machineConfig takes the name and the address of the machine, and the address of its REST and WebDAV doors.
// Steps start a rebalance, and no timer: see prepareLoss.
const machineConfig = `
[cluster]
name = %q
address = "%s:7425"
[jobs]
rebalance = "0s"
[rest]
listen = "%[3]s:7420"
[s3]
listen = "0.0.0.0:7421"
[webdav]
listen = "%[3]s:7422"
[nfs]
listen = "0.0.0.0:2049"
locks = false
portmap = "off"
[ninep]
listen = "0.0.0.0:564"
[nbd]
listen = "0.0.0.0:10809"
[[export]]
path = "/"
clients = ["127.0.0.1", "` + subnet + `0/24"]
squash = "none"
any_port = true
`

// newMachine connects a machine that is switched off to the bridge.
func newMachine(w *world, drives []drive) (*machine, error) {
	w.machines++
	name := fmt.Sprint("n", w.machines)
	m := &machine{w: w, name: name, member: name, address: fmt.Sprint(subnet, w.machines), disk: w.root + "/" + name, drives: drives}
	m.api, m.library = client.Dial("", "", m.data()), public.NewLocal(m.data())
	config := w.formatConfig() + fmt.Sprintf(machineConfig, m.name, m.address, w.listen)
	if w.kind == bucket {
		config += fmt.Sprintf("[engine]\nkind = \"bucket\"\nurl = %q\n", bucketURL)
	}
	if w.keyFile != "" {
		config += fmt.Sprintf("[keys]\nwrap = \"file\"\nfile = %q\n", w.keyFile)
	}
	for _, d := range drives {
		config += fmt.Sprintf("[[drive]]\nname = %q\npath = %q\ntier = %q\nreserve = \"2MiB\"\n", path.Base(d.name), d.path(), d.tier)
	}
	if err := errors.Join(newDisk(m.disk, w.dataDiskSize()), os.WriteFile(m.config(), []byte(config), 0o600)); err != nil {
		return nil, err
	}
	return m, onThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if m.network, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		return errors.Join(
			ip("link set lo up", "link add eth0 type veth peer name "+name+" netns 1", "addr add "+m.address+"/24 dev eth0", "link set eth0 up"),
			run(exec.Command("nsenter", "--net=/proc/1/ns/net", "ip", "link", "set", name, "master", "br0", "up")),
		)
	})
}

// The main thread keeps the story's network namespace, as /proc/1 stands for it.
func init() { runtime.LockOSThread() }

// onThread calls fn on a thread that ends with it, so that fn may change namespaces.
func onThread(fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		done <- fn()
	}()
	return <-done
}

// inside calls fn on the machine: its sockets and processes have the machine's network and host name.
func (m *machine) inside(fn func() error) error {
	return onThread(func() error {
		if err := errors.Join(unix.Setns(int(m.network.Fd()), unix.CLONE_NEWNET), unix.Unshare(unix.CLONE_NEWUTS)); err != nil {
			return err
		}
		if err := unix.Sethostname([]byte(m.name)); err != nil {
			return err
		}
		return fn()
	})
}

// dial connects to a port of the machine from the machine itself, as WebDAV without TLS requires.
func (m *machine) dial(ctx context.Context, port string) (net.Conn, error) {
	return m.dialFrom(ctx, nil, port)
}

// dialFrom is dial from one of the machine's loopback addresses; nil: the usual one.
func (m *machine) dialFrom(ctx context.Context, from net.IP, port string) (c net.Conn, err error) {
	err = m.inside(func() (err error) {
		c, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}).DialContext(ctx, "tcp4", "127.0.0.1:"+port)
		return err
	})
	return c, err
}

// command runs a command of the program on the machine.
func (m *machine) command(args ...string) error {
	return m.inside(func() error { return run(exec.Command(m.w.program, append(args, "--data", m.data())...)) })
}

// tolerateProblems drops the error of a command that did its work, and exits with 3 to say that drives or files are missing.
func tolerateProblems(err error) error {
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 3 {
		return nil
	}
	return err
}

// launch starts the server, and returns a function that reports whether it is ready.
func (m *machine) launch() (ready func() bool, err error) {
	before, _ := os.ReadFile(m.log()) // there is none at the first start
	err = m.inside(func() (err error) {
		m.server, err = m.w.processes.start(exec.Command(m.w.program, "serve", "--data", m.data(), "--config", m.config()), m.log())
		return err
	})
	return func() bool {
		text, _ := os.ReadFile(m.log())
		return bytes.Contains(append([]byte("\n"), text[len(before):]...), []byte("\nready"))
	}, err
}

// start starts the server and waits until it is ready.
func (m *machine) start() error {
	m.w.floating.add(m)
	ready, err := m.launch()
	for ; err == nil && !ready(); time.Sleep(logPoll) {
		if !m.server.running() {
			return violated("start", "the server of %s does not start: %s", m.name, tail(m.log(), 1))
		}
	}
	return err
}

// intrude starts a server that must do no harm, and reports whether it got ready. That decides nothing: it only gets the time to do harm.
func (m *machine) intrude() (bool, error) {
	ready, err := m.launch()
	if err != nil {
		return false, err
	}
	for limit := time.Now().Add(10 * time.Second); !ready() && m.server.running() && time.Now().Before(limit); {
		time.Sleep(logPoll)
	}
	return ready(), nil
}

// logPoll is the time between two looks at the log of a server that starts.
const logPoll = 20 * time.Millisecond

// stop ends the server with a signal. Its mounts go with it.
func (m *machine) stop(s syscall.Signal) {
	m.w.detach(func(mnt *mount) bool { return mnt.host == m && mnt.client != nil })
	m.endServer(s)
	m.w.detach(func(mnt *mount) bool { return mnt.host == m })
}

// endServer is stop without regard for the mounts.
func (m *machine) endServer(s syscall.Signal) {
	if s == syscall.SIGKILL {
		m.w.crashed.Store(true)
	}
	m.server.end(s)
	m.server = nil
}

// frozen calls fn while the server stands still, as for a snapshot of a virtual machine.
func (m *machine) frozen(fn func() error) error {
	if err := m.server.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	m.w.await("every thread has stopped", func() error {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", m.server.Pid))
		for _, name := range threads {
			if stat, err := os.ReadFile(name); err == nil && !bytes.Contains(stat, []byte(") T ")) {
				return fmt.Errorf("%s", stat)
			}
		}
		return err
	})
	return errors.Join(fn(), m.server.Signal(syscall.SIGCONT))
}

// routine matches what every start prints.
var routine = regexp.MustCompile(`^$|^  |not detached cleanly|metadata checkpoint|node is reachable|listens beyond this machine|got a new directory|^mounted at|^(data|password|token|user|9p|nfs|nbd|drive|cluster|webdav|s3|console|rest|socket|stop) `)

// tail is the last n lines of a log, without the routine ones.
func tail(name string, n int) string {
	text, _ := os.ReadFile(name) // nothing to show then
	lines := slices.DeleteFunc(strings.Split(string(text), "\n"), routine.MatchString)
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
