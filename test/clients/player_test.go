package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// part is what a process is to do, in an environment variable.
type part struct {
	Client string   // its mount
	Name   string   // of the process there, one of processes
	Dir    string   // with the files of the rooms
	All    []string // clients
	Rounds int
	Kills  bool // the server will be killed: what must not be lost is synced
}

const partEnv = "STRAKE_PART"

// processes are those of each client. ring passes a file on by messages, and the others lock
// files.
var processes = []string{"ring", "a", "b"}

// TestPart is the program that works on a mount. It prints its events.
func TestPart(t *testing.T) {
	text := os.Getenv(partEnv)
	if text == "" {
		t.Skip("other tests run it")
	}
	p := player{}
	if err := json.Unmarshal([]byte(text), &p.part); err != nil {
		t.Fatal(err)
	}
	if err := p.play(); err != nil {
		_ = p.put("over", 1)
		t.Fatalf("%s: %v", p.id(), err)
	}
}

// player is a process that plays its part.
type player struct {
	part
	dir    *os.Root // so that nothing gets past a mount whose server is gone
	log    *os.File // stays open
	events int
}

func (p *player) id() string { return p.Client + "." + p.Name }

func (p *player) play() error {
	if err := p.open(); err != nil {
		return err
	}
	if p.Name == "ring" {
		return p.ring()
	}
	if err := p.meet(1); err != nil {
		return err
	}
	for range p.Rounds {
		for _, room := range []string{"data", logRoom, "flock-" + p.Client} {
			if err := p.event(room, p.locked); err != nil {
				return fmt.Errorf("%s: %w", room, err)
			}
		}
		if err := p.tryKept(); err != nil {
			return fmt.Errorf("kept locks: %w", err)
		}
	}
	return p.at(2)
}

// event does something in a room, and prints it.
func (p *player) event(room string, do func(e *event) error) error {
	p.events++
	e := event{ID: fmt.Sprintf("%s#%d", p.id(), p.events), By: p.id(), Room: room}
	err := do(&e)
	e.Cut = err != nil
	e.print()
	return err
}

func (e event) print() {
	b, _ := json.Marshal(e) // it has nothing that could fail
	fmt.Println(string(b))
}

// fileOf is the file of a room. Its directory changes only when the file is replaced, as
// clients look at a file again when its directory has changed.
func fileOf(room string) string { return room + "/file" }

// signOf is there while somebody has the lock of a room.
func signOf(room string) string { return "signs/" + room }

// fragile says that a kill of the server may take back what this process has not synced. Its mount and locks stay.
func (p *player) fragile() bool { return p.Kills && p.Client == "fuse" }

// open opens the directory and the log.
func (p *player) open() (err error) {
	if p.dir, err = os.OpenRoot(p.Dir); err == nil {
		p.log, err = p.dir.OpenFile(fileOf(logRoom), os.O_RDWR|os.O_APPEND, 0)
	}
	return err
}

// locked is an event under a lock.
func (p *player) locked(e *event) error {
	if e.Room == logRoom { // its own lock, in a file that stays open
		return p.under(e, p.log, setLock, func() error { return p.append(e) })
	}
	f, err := p.dir.OpenFile(e.Room+"/lock", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	lock := setLock
	if e.Room != "data" {
		lock = flock
	}
	return p.under(e, f, lock, func() error { return p.replace(e) })
}

// under does something while it has the lock of a file.
func (p *player) under(e *event, f *os.File, lock func(f *os.File, typ int16) error, do func() error) error {
	if err := lock(f, unix.F_WRLCK); err != nil {
		return err
	}
	err := p.enter(e)
	if err == nil {
		err = do()
	}
	if err == nil {
		err = p.leave(e)
	}
	return errors.Join(err, lock(f, unix.F_UNLCK))
}

// setLock locks a whole file by fcntl(2), or gives the lock back.
func setLock(f *os.File, typ int16) error { return setRange(f, unix.F_SETLKW, typ, 0, 0) }

// setRange is fcntl(2) with a lock. The signals of Go's scheduler interrupt it.
func setRange(f *os.File, cmd int, typ int16, start, n int64) error {
	for {
		err := unix.FcntlFlock(f.Fd(), cmd, &unix.Flock_t{Type: typ, Start: start, Len: n})
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// flock does by flock(2) what setLock does.
func flock(f *os.File, typ int16) error {
	how := unix.LOCK_EX
	if typ == unix.F_UNLCK {
		how = unix.LOCK_UN
	}
	for {
		if err := unix.Flock(int(f.Fd()), how); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// enter puts up a sign that somebody has the lock. The server lets one do so at a time,
// whatever clients have cached.
func (p *player) enter(e *event) error {
	sign := signOf(e.Room)
	err := p.dir.Symlink(e.ID, sign)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if e.Beside, err = p.dir.Readlink(sign); errors.Is(err, fs.ErrNotExist) {
		e.Beside = "one who is gone"
	} else if err != nil {
		return err
	}
	if err := p.dir.Remove(sign); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return p.dir.Symlink(e.ID, sign)
}

// leave takes the sign down.
func (p *player) leave(e *event) error {
	err := p.dir.Remove(signOf(e.Room))
	if errors.Is(err, fs.ErrNotExist) {
		e.Beside = "one who took its sign down"
	} else if err != nil {
		return err
	}
	return p.syncDir()
}

// syncDir makes names durable where a kill of the server matters. By NFS they are.
func (p *player) syncDir() error {
	if !p.fragile() {
		return nil
	}
	d, err := p.dir.Open(".")
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// append adds a record to the log.
func (p *player) append(e *event) error {
	st, err := p.log.Stat()
	if err != nil {
		return err
	}
	b := make([]byte, min(st.Size(), 1<<15)) // a record is shorter
	if _, err := p.log.ReadAt(b, st.Size()-int64(len(b))); err != nil {
		return err
	}
	s := string(b)
	e.read(s[1+strings.LastIndexByte(strings.TrimSuffix(s, "\n"), '\n'):])
	e.Wrote = e.Read.Turn + 1
	if _, err := p.log.WriteString(record{e.Wrote, e.By}.String()); err != nil || !p.fragile() {
		return err
	}
	return p.log.Sync()
}

// read notes the last record of what a room holds.
func (e *event) read(content string) {
	rs, torn := parse(content)
	if e.Torn = torn; len(rs) > 0 {
		e.Read = rs[len(rs)-1]
	}
}

// replace reads a record from a file that is closed, and puts the next in its place.
func (p *player) replace(e *event) error {
	b, err := p.dir.ReadFile(fileOf(e.Room))
	if err != nil {
		return err
	}
	e.read(string(b))
	if e.Wrote == 0 {
		e.Wrote = e.Read.Turn + 1
	}
	return p.write(fileOf(e.Room), record{e.Wrote, e.By}.String(), e.Wrote%3)
}

// write gives a file another content: by renaming a new file (0), after truncation (1) or in
// place (2). Only the first leaves a whole record if the server of a FUSE mount is killed.
func (p *player) write(name, content string, way int) error {
	to, flags := name, os.O_WRONLY
	if p.fragile() {
		way = 0
	}
	switch way {
	case 0:
		to, flags = name+"."+p.id(), os.O_WRONLY|os.O_CREATE|os.O_EXCL
	case 1:
		flags |= os.O_TRUNC
	}
	f, err := p.dir.OpenFile(to, flags, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if way == 2 {
		err = errors.Join(err, f.Truncate(int64(len(content))))
	}
	if p.fragile() {
		err = errors.Join(err, f.Sync())
	}
	if err := errors.Join(err, f.Close()); err != nil || way != 0 {
		return err
	}
	if err := p.dir.Rename(to, name); err != nil {
		return err
	}
	return p.syncDir()
}

// put leaves a message for other processes: a number that only grows.
func (p *player) put(name string, n int) error { return p.write(name, strconv.Itoa(n)+"\n", 2) }

// message reads a message. One that is being written is 0.
func (p *player) message(name string) (int, error) {
	b, err := p.dir.ReadFile(name)
	if errors.Is(err, unix.ESTALE) { // by NFS, while another replaces it
		return 0, nil
	}
	line, whole := strings.CutSuffix(string(b), "\n")
	if err != nil || !whole {
		return 0, err
	}
	return strconv.Atoi(line)
}

// await waits until a message is at least n.
func (p *player) await(name string, n int) error {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		is, err := p.message(name)
		if err != nil || is >= n {
			return err
		}
		if over, err := p.message("over"); err == nil && over > 0 {
			return errors.New("another process failed")
		}
		time.Sleep(pause)
	}
}

// at says how far this process is.
func (p *player) at(stage int) error { return p.put("at-"+p.id(), stage) }

// meet waits until all processes are as far.
func (p *player) meet(stage int) error {
	if err := p.at(stage); err != nil {
		return err
	}
	for _, c := range p.All {
		for _, name := range processes {
			if err := p.await("at-"+c+"."+name, stage); err != nil {
				return err
			}
		}
	}
	return nil
}

// ring writes to a file whenever the client before it says that it is this one's turn, without a
// lock. Meanwhile it keeps a lock for as long as anybody works. Each client has a message of its own:
// the next may act on one before its writer has closed the file.
func (p *player) ring() error {
	me := slices.Index(p.All, p.Client)
	kept, err := p.dir.OpenFile("kept", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer kept.Close()
	if err := setRange(kept, unix.F_SETLKW, unix.F_WRLCK, int64(me), 1); err != nil {
		return err
	}
	if err := p.meet(1); err != nil {
		return err
	}
	for turn := range p.Rounds * len(p.All) {
		if turn%len(p.All) != me {
			continue
		}
		if err := p.await("message-"+p.All[(me+len(p.All)-1)%len(p.All)], turn); err != nil {
			return err
		}
		err := p.event("ring", func(e *event) error {
			e.Wrote = turn + 1
			return p.replace(e)
		})
		if err != nil {
			return err
		}
		if err := p.put("message-"+p.Client, turn+1); err != nil {
			return err
		}
	}
	return p.meet(2)
}

// tryKept tries to get the locks that others keep.
func (p *player) tryKept() error {
	for i, c := range p.All {
		f, err := p.dir.OpenFile("kept", os.O_RDWR, 0)
		if err == nil {
			err = setRange(f, unix.F_SETLK, unix.F_WRLCK, int64(i), 1)
			f.Close()
		}
		switch {
		case err == nil:
			if err := p.event("kept", func(e *event) error { e.Beside = c + ".ring"; return nil }); err != nil {
				return err
			}
		case !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EACCES):
			return err
		}
	}
	return nil
}
