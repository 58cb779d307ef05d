package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// The packages of the programs measured against.
const (
	loopbackProgram = "github.com/strakefs/strake/bench/loopback"
	clientProgram   = "github.com/strakefs/strake/bench/s3client"
	distantProgram  = "github.com/strakefs/strake/bench/distant"
	strakeProgram   = "github.com/strakefs/strake/cmd/strake"
)

// The names of subjects in results.
const (
	ownName       = "strake"
	referenceName = "reference"
)

// subject is a file system to measure, or what does the same work without one.
type subject struct {
	name string
	// command serves the data in dir/data on dir/mnt until SIGTERM; nil where there
	// is nothing to serve.
	command func(dir string) *exec.Cmd
	// prepare runs before the first start; may be nil.
	prepare func(m *machine) error
	// setup prepares what was started; may be nil.
	setup func(m *machine) error
	// work takes the place of the group's; may be nil.
	work func(m *machine) error

	// Of a peer, and "" where it is not known:
	dir     string // where it is mounted
	pid     string // its process, or a file with the numbers of several
	bucket  string // URL of the bench/distant through which it reaches its bucket
	restart string // command that starts it anew with empty caches
	note    string // what people should know of it
}

// run is what is done on the subject in a group.
func (s *subject) run(g group) func(m *machine) error {
	if s.work != nil {
		return s.work
	}
	return g.run
}

// build makes the programs that are needed and not given.
func (o *options) build(ctx context.Context, set []group) error {
	if o.cache == "" {
		c, err := os.UserCacheDir()
		if err != nil {
			return err
		}
		o.cache = filepath.Join(c, "strake-bench")
	}
	needed := map[string]*string{}
	if o.groups != "ceiling" {
		needed[strakeProgram] = &o.strake
	}
	if len(o.peers) > 0 && o.juicefs == "" && o.zerofs == "" {
		return nil
	}
	for _, g := range set {
		switch {
		case g.gateway:
			needed[clientProgram] = &o.client
		case g.distant || o.inBucket:
			needed[distantProgram] = &o.distant
		case o.groups == "mount" || o.groups == "ceiling":
			needed[loopbackProgram] = &o.loopback
		}
	}
	for pkg, binary := range needed {
		if *binary != "" {
			continue
		}
		*binary = filepath.Join(o.cache, filepath.Base(pkg))
		if err := goTool(ctx, "build", "-o", *binary, pkg); err != nil {
			return err
		}
	}
	return nil
}

// serve is the command of a Strake that mounts its default volume.
func (o *options) serve(dir string) *exec.Cmd {
	args := append([]string{"serve", "--data", dir + "/data", "--mount", dir + "/mnt", "--listen", "off"}, strings.Fields(o.args)...)
	return exec.Command(o.strake, args...)
}

// loopbackPair is Strake's mount and the loopback's.
func loopbackPair(o *options) [2]*subject {
	return [2]*subject{{name: ownName, command: o.serve}, {name: referenceName, command: func(dir string) *exec.Cmd {
		return exec.Command(o.loopback, dir+"/mnt", dir+"/data")
	}}}
}

// ceilingPair is the loopback's mount without durability, and with.
func ceilingPair(o *options) [2]*subject {
	pair := loopbackPair(o)
	pair[0].command = func(dir string) *exec.Cmd {
		return exec.Command(o.loopback, "-no-fsync", dir+"/mnt", dir+"/data")
	}
	return pair
}

func goTool(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// machine is a subject at its turn.
type machine struct {
	ctx    context.Context
	o      *options
	s      *subject
	dir    string
	own    string // where a peer works
	cmd    *exec.Cmd
	err    bytes.Buffer // what the server says on standard error
	exited chan error
	beside []func() error // ends what runs beside the server, in reverse order
	env    []string       // more of the server's environment
	rss    float64        // peak of servers that have ended, bytes
	values map[string]float64
}

func (m *machine) mnt() string                    { return cmp.Or(m.own, m.dir+"/mnt") }
func (m *machine) path(name string) string        { return filepath.Join(m.mnt(), name) }
func (m *machine) value(name string, v float64)   { m.values[name] = v }
func (m *machine) rate(name string, n, s float64) { m.value(name, n/s) }

// start starts the server and waits until it has mounted.
func (m *machine) start() error {
	if m.s.command == nil {
		return nil // a peer runs
	}
	for _, d := range []string{"data", "mnt"} {
		if err := os.MkdirAll(filepath.Join(m.dir, d), 0o755); err != nil {
			return err
		}
	}
	m.cmd = m.s.command(m.dir)
	m.cmd.Env = append(os.Environ(), m.env...)
	m.err.Reset()
	m.cmd.Stderr = &m.err
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := m.cmd.Start(); err != nil {
		return err
	}
	m.exited = make(chan error, 1)
	go func() {
		// What it prints is read to the end; readiness is seen by the mount.
		_, _ = io.Copy(io.Discard, bufio.NewReader(out))
		m.exited <- m.cmd.Wait()
	}()
	return m.mounted()
}

// mounted waits until the mount point is another device than its parent.
func (m *machine) mounted() error {
	deadline := time.Now().Add(time.Minute)
	for time.Now().Before(deadline) {
		var a, b syscall.Stat_t
		if syscall.Stat(m.mnt(), &a) == nil && syscall.Stat(m.dir, &b) == nil && a.Dev != b.Dev {
			return nil
		}
		select {
		case err := <-m.exited:
			m.cmd = nil
			return fmt.Errorf("%s ended: %w\n%s", m.s.name, errors.Join(err), m.err.Bytes())
		case <-m.ctx.Done():
			return m.ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return fmt.Errorf("%s did not mount within a minute\n%s", m.s.name, m.err.Bytes())
}

// stop ends the server and unmounts.
func (m *machine) stop() error {
	if m.cmd == nil {
		return nil
	}
	m.rss = m.peak()
	// The loopback unmounts on SIGTERM only when nobody uses the mount.
	if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	defer func() { m.cmd = nil }()
	select {
	case err := <-m.exited:
		if err != nil {
			return fmt.Errorf("%s ended: %w\n%s", m.s.name, err, m.err.Bytes())
		}
		return nil
	case <-time.After(time.Minute):
		_ = m.cmd.Process.Kill()
		_ = syscall.Unmount(m.mnt(), syscall.MNT_DETACH)
		return fmt.Errorf("%s did not end within a minute of SIGTERM\n%s", m.s.name, m.err.Bytes())
	}
}

// background runs a further server until the turn ends. It returns when that listens at the address.
func background(m *machine, network, address string, args ...string) error {
	server := &rig.Machine{Dir: m.dir}
	if err := server.Serve(m.ctx, nil, args...); err != nil {
		return err
	}
	m.beside = append(m.beside, func() error { server.Kill(); return nil })
	if err := rig.AwaitListener(m.ctx, network, address); err != nil {
		log, _ := os.ReadFile(m.dir + "/log") // it only adds detail
		return fmt.Errorf("%s: %w\n%s", args[0], err, log)
	}
	return nil
}

// end ends what runs beside the server.
func (m *machine) end() (err error) {
	for _, stop := range slices.Backward(m.beside) {
		err = errors.Join(err, stop())
	}
	m.beside = nil
	return err
}

// cold makes the next read come from the disk: the server starts anew and the
// host's caches are dropped.
func (m *machine) cold() error {
	if err := errors.Join(m.stop(), m.forget(), dropCaches()); err != nil {
		return err
	}
	return m.start()
}

// dropCaches empties the host's page cache.
func dropCaches() error {
	syscall.Sync()
	return os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
}

// pids are the server's processes; none if there is none, or it is not known.
func (m *machine) pids() []int {
	if m.cmd != nil {
		return rig.WithChildren(m.cmd.Process.Pid) // JuiceFS serves from a child
	}
	return m.s.pids()
}

// cpu is the time the server has computed, in seconds (proc(5), stat).
func (m *machine) cpu() (sum float64) {
	for _, pid := range m.pids() {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			continue
		}
		f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
		const utime, stime, ticks = 11, 12, 100 // fields from the one after the name; USER_HZ
		u, _ := strconv.ParseFloat(f[utime], 64)
		s, _ := strconv.ParseFloat(f[stime], 64)
		sum += (u + s) / ticks
	}
	return sum
}

// spent is what the server has computed and asked of its bucket until a moment.
type spent struct {
	cpu float64 // seconds
	requests
}

func (m *machine) spent() spent {
	r, _ := m.asked() // bill says what is wrong
	return spent{cpu: m.cpu(), requests: r}
}

// perOp is what each of n operations cost since before: microseconds of the processors,
// and US dollars for the requests of a million.
func (m *machine) perOp(name string, before spent, n float64) {
	now := m.spent()
	m.value("cpu-"+name, (now.cpu-before.cpu)*1e6/n)
	if m.s.bucket != "" {
		m.value("price-"+name, now.since(before.requests).price()*1e6/n)
	}
}

// peak is the most memory the server had resident, in bytes (VmHWM).
func (m *machine) peak() float64 { return max(m.rss, 1024*procSum(m, "status", "VmHWM:")) }

// fetched is the bytes that the server has read from block devices.
func fetched(m *machine) float64 { return procSum(m, "io", "read_bytes:") }

// procSum adds up a field of a file in /proc over the server's processes.
func procSum(m *machine, file, field string) (sum float64) {
	for _, pid := range m.pids() {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)) // it may have ended
		for line := range strings.Lines(string(b)) {
			if v, ok := strings.CutPrefix(line, field); ok {
				n, _ := strconv.ParseFloat(strings.TrimSuffix(strings.TrimSpace(v), " kB"), 64)
				sum += n
			}
		}
	}
	return sum
}

// timed is how long fn takes, in seconds.
func timed(fn func() error) (float64, error) {
	t := time.Now()
	err := fn()
	return time.Since(t).Seconds(), err
}
