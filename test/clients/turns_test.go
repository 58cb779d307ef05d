package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/vm"
)

// share mounts the server here, locally and remotely, and uses the same files through these mounts and those of a kernel.
func share(t *testing.T, r *rig, kernel ...mount) {
	local, remote, unmount := r.mounts(descriptors{})
	defer unmount()
	all := append([]mount{local, remote}, kernel...)
	for i, k := range kernel {
		for _, other := range all[:2+i] {
			t.Run("append/"+other.name+"-"+k.name, func(t *testing.T) { appendInTurns(t, other, k) })
		}
	}
	for _, trash := range []string{"1d", "off"} {
		r.run("policy", "set", "/", "trash="+trash)
		for _, k := range kernel {
			t.Run("replaced/"+k.name+"/trash="+trash, func(t *testing.T) { readReplaced(t, local, k) })
			if trash != "off" {
				t.Run("rewritten/"+k.name, func(t *testing.T) { restoreRewritten(t, r, local, k) })
			}
		}
	}
}

// mounts mounts the server on this machine, locally and remotely.
func (r *rig) mounts(here worker) (local, remote mount, unmount func()) {
	dir := r.t.TempDir()
	local, remote = mount{"local", filepath.Join(dir, "local"), here}, mount{"remote", filepath.Join(dir, "remote"), here}
	r.t.Cleanup(func() { // if the test has ended early
		_ = unix.Unmount(local.dir, unix.MNT_DETACH)
		_ = unix.Unmount(remote.dir, unix.MNT_DETACH)
	})
	r.run("mount", local.dir)
	r.run("mount", remote.dir, "--server", "http://"+vm.Server+":7420", "--token-file", filepath.Join(r.data, "token"))
	return local, remote, func() {
		r.run("umount", remote.dir)
		r.run("umount", local.dir)
	}
}

// fileFor is a name that only this test uses.
func fileFor(t *testing.T) string { return strings.ReplaceAll(t.Name(), "/", "_") }

// numbered is the counter at the start of a file, or one of the records that follow it.
func numbered(n int) string { return fmt.Sprintf("%09d\n", n) }

// appendInTurns is D18 for two mounts that keep a file open. Each locks it, finds its end, adds a record and counts it.
func appendInTurns(t *testing.T, a, b mount) {
	name, pair, records := fileFor(t), [2]mount{a, b}, ""
	a.must(t, name, opCreate, numbered(0))
	for _, m := range pair {
		m.must(t, name, opOpen, "")
		defer m.must(t, name, opClose, "")
	}
	ways := []op{opSeekEnd, opStat, opRead, opAppend} // the first call after the lock, which needs the size
	for n := range 4 * len(ways) {
		m, other, way := pair[n%2], pair[1-n%2], ways[n/2%len(ways)]
		m.must(t, name, opLock, "")
		want := numbered(n) + records
		// Linux does not ask a 9P server for the size at SEEK_END: see docs/guides/mounts.md.
		refresh := func() {
			if m.name == "9p" {
				m.must(t, name, opStat, "")
			}
		}
		if way == opSeekEnd {
			refresh()
		}
		switch way {
		case opAppend:
		case opRead:
			if got := m.must(t, name, way, ""); got != want {
				t.Fatalf("turn %d: %s reads %q, not %q", n, m.name, got, want)
			}
		default:
			if got := m.must(t, name, way, ""); got != strconv.Itoa(len(want)) {
				t.Errorf("turn %d: %s on %s gives %s, not %d", n, way, m.name, got, len(want))
			}
		}
		if way == opAppend {
			m.must(t, name, opAppend, numbered(n))
		} else {
			refresh()
			m.must(t, name, opSeekWrite, numbered(n))
		}
		m.must(t, name, opOverwrite, numbered(n+1))
		records += numbered(n)
		if got := other.must(t, name, opTryLock, ""); got != "refused" {
			t.Fatalf("turn %d: %s gets the lock that %s has", n, other.name, m.name)
		}
		if got, want := m.must(t, name, opRead, ""), numbered(n+1)+records; got != want {
			t.Fatalf("turn %d: %s has left %q, not %q", n, m.name, got, want)
		}
		m.must(t, name, opUnlock, "")
	}
}

// readReplaced: a reader keeps the file that it has open, and gets the new one from its next open(2).
func readReplaced(t *testing.T, writer, reader mount) {
	name := fileFor(t)
	writer.must(t, name, opCreate, "old")
	writer.must(t, name+".new", opCreate, "the new one")
	reader.must(t, name, opOpen, "")
	start := time.Now()
	if err := os.Rename(filepath.Join(writer.dir, name+".new"), filepath.Join(writer.dir, name)); err != nil {
		t.Error(err)
	}
	expect := func(o op, want string) {
		t.Helper()
		got, err := reader.do(request{Op: o, Path: filepath.Join(reader.dir, name)})
		if err != nil && reader.name == "nfs" && time.Since(start) >= local.DefaultLinger {
			t.Logf("%s came too late on this slow machine: %v", o, err)
		} else if err != nil || got != want {
			t.Errorf("%s gives %q, %v, not %q", o, got, err, want)
		}
	}
	expect(opRead, "old")
	if reader.name != "9p" { // whose client does not look a name up again while its file is open
		expect(opReadFile, "the new one")
	}
	expect(opStat, "3")
	expect(opRead, "old")
	expect(opClose, "")
	expect(opReadFile, "the new one")
}

// restoreRewritten: what a client empties, with O_TRUNC or with ftruncate(2) over writes that it still caches, is in the trash.
func restoreRewritten(t *testing.T, r *rig, local, writer mount) {
	name := fileFor(t)
	restores := func(to, want string) {
		t.Helper()
		r.run("trash", "restore", "/"+name, "/"+name+to)
		if got := local.must(t, name+to, opReadFile, ""); got != want {
			t.Errorf("the trash has %q, not %q", got, want)
		}
	}
	writer.must(t, name, opCreate, "first")
	writer.must(t, name, opCreate, "second")
	restores(".1", "first")
	writer.must(t, name, opOpen, "")
	writer.must(t, name, opSeekWrite, ", cached")
	writer.must(t, name, opEmpty, "")
	writer.must(t, name, opOverwrite, "third")
	writer.must(t, name, opClose, "")
	restores(".2", "second, cached")
	if got := local.must(t, name, opReadFile, ""); got != "third" {
		t.Errorf("the file has %q", got)
	}
}

// mount is a directory of the machine on which a worker runs.
type mount struct {
	name, dir string
	worker
}

// worker makes system calls on its machine.
type worker interface {
	do(request) (string, error)
}

// must does something to a file of the mount.
func (m mount) must(t *testing.T, name string, o op, data string) string {
	t.Helper()
	result, err := m.do(request{o, filepath.Join(m.dir, name), data})
	if err != nil {
		t.Fatalf("%s on %s: %v", o, m.name, err)
	}
	return result
}

// op is what a request does. All but the first four need the file open.
type op string

const (
	opCreate    op = "create"
	opReadFile  op = "open and read"
	opMake      op = "create and keep open"
	opOpen      op = "open"
	opClose     op = "close"
	opLock      op = "lock"
	opTryLock   op = "try to lock"
	opUnlock    op = "unlock"
	opSeekEnd   op = "SEEK_END"
	opStat      op = "fstat"
	opRead      op = "read"
	opAppend    op = "O_APPEND"
	opSeekWrite op = "write at SEEK_END"
	opOverwrite op = "write at 0"
	opEmpty     op = "ftruncate to 0"
)

type request struct {
	Op         op
	Path, Data string
}

type response struct{ Result, Error string }

// descriptors is the worker of this process: its open files, by path.
type descriptors map[string]struct{ plain, appending *os.File }

func (d descriptors) do(q request) (result string, err error) {
	f := d[q.Path]
	switch q.Op {
	case opCreate:
		err = os.WriteFile(q.Path, []byte(q.Data), 0o644)
	case opReadFile:
		b, err := os.ReadFile(q.Path)
		return string(b), err
	case opOpen, opMake:
		if f.plain, err = os.OpenFile(q.Path, os.O_RDWR|map[op]int{opMake: os.O_CREATE}[q.Op], 0o644); err == nil {
			f.appending, err = os.OpenFile(q.Path, os.O_WRONLY|os.O_APPEND, 0)
		}
		if err == nil && q.Op == opMake {
			_, err = f.appending.WriteString(q.Data)
			err = errors.Join(err, f.appending.Sync())
		}
		d[q.Path] = f
	case opClose:
		delete(d, q.Path)
		err = errors.Join(f.plain.Close(), f.appending.Close())
	case opLock:
		err = setLock(f.plain, unix.F_WRLCK)
	case opTryLock:
		if err = setRange(f.plain, unix.F_SETLK, unix.F_WRLCK, 0, 0); errors.Is(err, unix.EAGAIN) {
			return "refused", nil
		}
	case opUnlock:
		err = setLock(f.plain, unix.F_UNLCK)
	case opSeekEnd:
		end, err := f.plain.Seek(0, io.SeekEnd)
		return strconv.FormatInt(end, 10), err
	case opStat:
		var st unix.Stat_t
		err := unix.Fstat(int(f.plain.Fd()), &st)
		return strconv.FormatInt(st.Size, 10), err
	case opRead:
		b, err := io.ReadAll(io.NewSectionReader(f.plain, 0, 1<<20))
		return string(b), err
	case opAppend:
		_, err = f.appending.WriteString(q.Data)
	case opSeekWrite:
		if _, err = f.plain.Seek(0, io.SeekEnd); err == nil {
			_, err = f.plain.WriteString(q.Data)
		}
	case opOverwrite:
		_, err = f.plain.WriteAt([]byte(q.Data), 0)
	case opEmpty:
		err = f.plain.Truncate(0)
	}
	return "", err
}

const agentEnv = "STRAKE_AGENT"

// agent is the worker in a virtual machine: TestAgent, which calls the test and carries out its requests.
type agent struct {
	command  string // starts it in the machine; it ends when conn is closed
	listener *net.TCPListener
	conn     net.Conn
	answers  *json.Decoder
}

func newAgent(t *testing.T, r *rig) *agent {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	l := r.Listen()
	return &agent{command: fmt.Sprintf("%s=%s %s -test.run '^TestAgent$'", agentEnv, l.Addr(), self), listener: l}
}

// await waits for the agent's call; false: its machine ended before.
func (a *agent) await(m *vm.Machine) bool {
	for !m.Ended() {
		a.listener.SetDeadline(time.Now().Add(time.Second))
		if conn, err := a.listener.Accept(); err == nil {
			a.conn, a.answers = conn, json.NewDecoder(conn)
			return true
		}
	}
	return false
}

func (a *agent) do(q request) (string, error) {
	var r response
	a.conn.SetDeadline(time.Now().Add(3 * time.Minute))
	err := json.NewEncoder(a.conn).Encode(q)
	if err == nil {
		err = a.answers.Decode(&r)
	}
	if r.Error != "" {
		err = errors.New(r.Error)
	}
	return r.Result, err
}

// TestAgent is the part of agent that runs in the machine.
func TestAgent(t *testing.T) {
	address := os.Getenv(agentEnv)
	if address == "" {
		t.Skip("it runs in the machines of other tests")
	}
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	files, requests := descriptors{}, json.NewDecoder(conn)
	for q := (request{}); requests.Decode(&q) == nil; {
		var r response
		if r.Result, err = files.do(q); err != nil {
			r.Error = err.Error()
		}
		if err := json.NewEncoder(conn).Encode(r); err != nil {
			t.Fatal(err)
		}
	}
}
