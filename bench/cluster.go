package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// clusterGroups measure what it costs that files are on another machine, and that several machines have them.
func clusterGroups() []group {
	return []group{
		{name: "voters", run: namesAndSyncs("voters"), pair: votersPair, measures: namesMeasures("voters", "three voters against one server")},
		{name: "creates", run: creates, pair: createsPair, measures: []measure{
			{name: "creates-new", what: "empty files made by one program in a new directory, three voters against a local mount", unit: "files/s", min: 0.5},
			{name: "creates-old", what: "the same in an older directory", unit: "files/s"},
			{name: "creates-old-16", what: "the same by 16 mounts in that one directory, against 16 programs at the local mount", unit: "files/s"},
		}},
		{name: "clients", run: namesAndSyncs("clients"), pair: clientsPair, measures: namesMeasures("clients", "four mounts of one server against one mount")},
		{name: "remote", run: transfers("remote"), pair: remotePair, measures: transferMeasures("remote", "the local mount")},
		{name: "nfs", run: transfers("nfs"), pair: nfsPair, measures: transferMeasures("nfs", "the kernel's NFS client")},
	}
}

func namesMeasures(group, between string) []measure {
	return []measure{
		{name: group + "-names", what: "empty files made by one program at each mount, " + between, unit: "files/s"},
		{name: group + "-names-16", what: "the same by 16 programs", unit: "files/s"},
		{name: group + "-fsync", what: "4 KiB write + fsync, median", unit: "µs"},
		{name: group + "-fsync-16", what: "4 KiB write + fsync, 16 writers", unit: "/s"},
	}
}

func transferMeasures(group, than string) []measure {
	return append([]measure{
		{name: group + "-write", what: "sequential write with a final fsync, a mount over the network against " + than, unit: "MiB/s"},
		{name: group + "-read", what: "sequential read of it", unit: "MiB/s"},
	}, namesMeasures(group, "likewise")...)
}

// votersPair is a cluster, and one server. Clients reach both over the network, and all share this machine's disk and processors.
func votersPair(*options) [2]*subject {
	return [2]*subject{
		{name: ownName, setup: func(m *machine) error {
			if err := m.cluster(3); err != nil {
				return err
			}
			return m.mountRemote(0)
		}},
		{name: referenceName, setup: oneMount},
	}
}

func createsPair(o *options) [2]*subject {
	return [2]*subject{votersPair(o)[0], {name: referenceName, command: o.serve}}
}

func creates(m *machine) error {
	const idle = 4 * time.Second // after which a mount has given the lease of a directory back
	const old = "old"
	if err := os.Mkdir(m.path(old), 0o700); err != nil {
		return err
	}
	rate, err := m.names(1)
	if err != nil {
		return err
	}
	m.value("creates-new", rate)
	time.Sleep(idle)
	if err := createIn(m, "creates-old", old, 1); err != nil {
		return err
	}
	const clients = 16
	if m.s.name == referenceName {
		return createIn(m, "creates-old-16", old, clients)
	}
	// A kernel makes one file at a time in a directory, so programs that share a mount would be one client.
	for i := 1; i < clients; i++ {
		if err := m.mountRemote(i); err != nil {
			return err
		}
	}
	return createIn(m, "creates-old-16", old, 1)
}

// createIn measures how many empty files the programs at all mounts make in a second, in one directory below the root.
func createIn(m *machine, measure, dir string, programs int) error {
	var n atomic.Int64
	begin := time.Now()
	err := m.each(programs, func(own string) error {
		mount, prefix := filepath.Split(own)
		made, err := makeFiles(filepath.Join(mount, dir), prefix+"-", begin.Add(span))
		n.Add(made)
		return err
	})
	m.rate(measure, float64(n.Load()), time.Since(begin).Seconds())
	return err
}

func clientsPair(*options) [2]*subject {
	return [2]*subject{{name: ownName, setup: func(m *machine) error {
		err := m.serveNode(1)
		for i := 0; i < 4 && err == nil; i++ {
			err = m.mountRemote(i)
		}
		return err
	}}, {name: referenceName, setup: oneMount}}
}

func remotePair(o *options) [2]*subject {
	return [2]*subject{{name: ownName, setup: oneMount}, {name: referenceName, command: o.serve}}
}

func nfsPair(*options) [2]*subject {
	return [2]*subject{{name: ownName, setup: oneMount}, {name: referenceName, setup: func(m *machine) error {
		if err := m.serveNode(1); err != nil {
			return err
		}
		return m.mountNFS()
	}}}
}

func oneMount(m *machine) error {
	if err := m.serveNode(1); err != nil {
		return err
	}
	return m.mountRemote(0)
}

// nodeAddress is where the n-th server listens, from 1: on this machine alone.
func nodeAddress(n int) string { return fmt.Sprintf("127.0.7.%d", n) }

// nodeData is its data directory. The first is that of machine.strake.
func (m *machine) nodeData(n int) string {
	if n == 1 {
		return m.dir + "/data"
	}
	return fmt.Sprintf("%s/data%d", m.dir, n)
}

// nodeConfig writes the configuration of the n-th server, and returns its path.
func (m *machine) nodeConfig(n int) (string, error) {
	config, address := m.nodeData(n)+".toml", nodeAddress(n)
	text := fmt.Sprintf("[cluster]\nname = \"n%d\"\nlisten = %[2]q\naddress = %[2]q\n[rest]\nlisten = %[3]q\n[nfs]\nlisten = %[4]q\n[s3]\nlisten = \"off\"\n[webdav]\nlisten = \"off\"\n",
		n, address+":7425", address+":7420", address+":2049")
	return config, os.WriteFile(config, []byte(text), 0o600)
}

// serveNode starts the n-th server, which ends with the turn.
func (m *machine) serveNode(n int) error {
	config, err := m.nodeConfig(n)
	if err != nil {
		return err
	}
	cmd := exec.Command(m.o.strake, append([]string{"serve", "--data", m.nodeData(n), "--config", config}, strings.Fields(m.o.args)...)...)
	cmd.Stderr = &m.err
	if err := cmd.Start(); err != nil {
		return err
	}
	m.beside = append(m.beside, func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		timer := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
		defer timer.Stop()
		return cmd.Wait()
	})
	return m.wait(func() error { _, err := m.strakeAt(m.nodeData(n), "status"); return err })
}

// wait tries until there is no error, for two minutes.
func (m *machine) wait(try func() error) error {
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || m.ctx.Err() != nil {
			return err
		}
	}
}

// cluster starts voters, with two copies of everything.
func (m *machine) cluster(nodes int) error {
	if err := m.serveNode(1); err != nil {
		return err
	}
	if _, err := m.strake("cluster", "init"); err != nil {
		return err
	}
	voters := []string{"cluster", "voters", "n1"}
	for n := 2; n <= nodes; n++ {
		var invited struct{ Invite string }
		if err := m.ask(&invited, "cluster", "invite", "--address", nodeAddress(1)+":7425"); err != nil {
			return err
		}
		config, err := m.nodeConfig(n)
		if err != nil {
			return err
		}
		if _, err := m.strakeAt(m.nodeData(n), "cluster", "join", "--config", config, invited.Invite); err != nil {
			return err
		}
		if err := m.serveNode(n); err != nil {
			return err
		}
		voters = append(voters, fmt.Sprintf("n%d", n))
	}
	if err := m.wait(func() error { _, err := m.strake("policy", "set", "/", "copies=hot:2"); return err }); err != nil { // the servers may restart as voters
		return err
	}
	if err := m.wait(func() error { _, err := m.strake(voters...); return err }); err != nil { // drives are opened
		return err
	}
	return m.wait(func() error {
		var c struct {
			Nodes []struct {
				Voter bool
				State string
			}
		}
		err := m.ask(&c, "cluster", "status")
		for _, n := range c.Nodes {
			if err == nil && (!n.Voter || n.State != "online") {
				err = fmt.Errorf("not all nodes have the metadata: %+v", c.Nodes)
			}
		}
		return err
	})
}

// mountDir is the i-th mount, from 0.
func (m *machine) mountDir(i int) string {
	if i == 0 {
		return m.mnt()
	}
	return fmt.Sprintf("%s%d", m.mnt(), i)
}

// mountRemote mounts the files of the first server over the network.
func (m *machine) mountRemote(i int) error {
	dir := m.mountDir(i)
	if _, err := m.tool(m.o.strake, "mount", dir, "--server", "http://"+nodeAddress(1)+":7420", "--token-file", m.dir+"/data/token", "--data", dir+".data"); err != nil {
		return err
	}
	m.beside = append(m.beside, func() error { return exec.Command(m.o.strake, "umount", dir).Run() })
	return nil
}

// mountNFS does so with the kernel's client.
func (m *machine) mountNFS() error {
	if err := os.MkdirAll(m.mnt(), 0o755); err != nil {
		return err
	}
	const options = "vers=3,proto=tcp,port=2049,mountport=2049,mountproto=tcp,nolock,hard"
	if _, err := m.tool("mount", "-t", "nfs", "-o", options, nodeAddress(1)+":/", m.mnt()); err != nil {
		return fmt.Errorf("the group nfs needs the kernel's NFS client: %w", err)
	}
	m.beside = append(m.beside, func() error { return syscall.Unmount(m.mnt(), 0) })
	return nil
}

// transfers writes a large file and reads it again, which the server may have in memory, then makes small ones.
func transfers(group string) func(*machine) error {
	return func(m *machine) error {
		rate, err := m.write()
		if err != nil {
			return err
		}
		m.value(group+"-write", rate)
		if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0); err != nil {
			return err
		}
		if rate, err = m.read(); err != nil {
			return err
		}
		m.value(group+"-read", rate)
		return namesAndSyncs(group)(m)
	}
}

// span is how long each of the following is measured.
const span = 3 * time.Second

// namesAndSyncs makes empty files, then writes with fsync, by one program and by 16 at each mount.
func namesAndSyncs(group string) func(*machine) error {
	return func(m *machine) error {
		for _, programs := range []int{1, 16} {
			suffix := map[int]string{16: "-16"}[programs]
			rate, err := m.names(programs)
			if err != nil {
				return err
			}
			m.value(group+"-names"+suffix, rate)
			took, err := m.syncs(programs)
			if err != nil {
				return err
			}
			if programs > 1 {
				m.rate(group+"-fsync"+suffix, float64(len(took)), span.Seconds())
			} else {
				m.value(group+"-fsync", float64(took[len(took)/2].Microseconds()))
			}
		}
		return nil
	}
}

// names is how many empty files are made in a second, by each program in a directory of its own.
func (m *machine) names(programs int) (float64, error) {
	var n atomic.Int64
	begin := time.Now()
	err := m.each(programs, func(path string) error {
		if err := os.Mkdir(path, 0o700); err != nil {
			return err
		}
		made, err := makeFiles(path, "", begin.Add(span))
		n.Add(made)
		return err
	})
	return float64(n.Load()) / time.Since(begin).Seconds(), err
}

// makeFiles makes empty files in a directory until a time. It then syncs the directory, since a mount with a
// lease may have yet to send them.
func makeFiles(path, prefix string, until time.Time) (n int64, err error) {
	for ; time.Now().Before(until); n++ {
		if err := os.WriteFile(fmt.Sprintf("%s/%s%d", path, prefix, n), nil, 0o600); err != nil {
			return n, err
		}
	}
	dir, err := os.Open(path)
	if err != nil {
		return n, err
	}
	return n, errors.Join(dir.Sync(), dir.Close())
}

// syncs is how long each write with its fsync took, the shortest first.
func (m *machine) syncs(programs int) (all []time.Duration, err error) {
	var mu sync.Mutex
	until := time.Now().Add(span)
	err = m.each(programs, func(path string) error {
		took, err := m.appendSync(path, until, 1<<30)
		mu.Lock()
		defer mu.Unlock()
		all = append(all, took...)
		return err
	})
	slices.Sort(all)
	return all, err
}

// each runs so many programs at each mount, which get a path that nobody else uses.
func (m *machine) each(programs int, run func(path string) error) error {
	var wg sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for i := 0; ; i++ {
		if _, err := os.Stat(m.mountDir(i)); err != nil {
			break
		}
		for p := range programs {
			path := filepath.Join(m.mountDir(i), fmt.Sprintf("p%d-%d-%d", i, p, time.Now().UnixNano()))
			wg.Go(func() {
				err := run(path)
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			})
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}
