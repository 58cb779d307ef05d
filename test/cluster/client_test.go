package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// client is a program at a seat. It does one thing after the other.
type client struct {
	*seat
	at    *scene
	rnd   *rand.Rand
	count int
	since time.Duration         // when it began its step, and opened what it uses there
	past  []silence             // when it asked for names: see known
	own   map[int]time.Duration // when it changed each name last
}

// work does steps of one kind until the end.
func (s *seat) work(kind int) {
	c := &client{seat: s, rnd: rand.New(rand.NewPCG(*flagSeed, uint64(s.number)<<8|uint64(kind)))}
	for !s.c.over() {
		if now := s.c.scene.Load(); now != c.at {
			c.at, c.past, c.own = now, nil, map[int]time.Duration{}
		}
		c.since = c.c.now()
		if err := clients[kind].step(c); err != nil {
			s.c.wrong(fmt.Errorf("%s at c%d, after %.3f s: %w", clients[kind].name, s.number, s.c.now().Seconds(), err))
			return
		}
		c.count++
		s.steps[kind].Add(1)
		pause := time.Duration(20+c.rnd.IntN(80)) * time.Millisecond
		if c.at.all()[kind].len() > 200 { // a long history takes long to explain
			pause *= 10
		}
		time.Sleep(pause)
	}
}

// add notes what the client did since a moment.
func (c *client) add(h *history, from time.Duration, a act, err error) error {
	e := event{who: c.number, from: from, to: c.c.now(), act: a, err: err, unsure: err != nil}
	h.add(e)
	return c.excuse(err)
}

// excuse is nil for an error that people are told of: the server had not heard of the mount since the file was opened.
func (c *client) excuse(err error) error {
	if errors.Is(err, syscall.EIO) && len(c.silences(c.since)) > 0 {
		return nil
	}
	return err
}

// path is a file of the scene.
func (c *client) path(name string) string { return filepath.Join(c.dir, c.at.name, name) }

// text is one that nobody else writes. All have the same length.
func (c *client) text() string { return fmt.Sprintf("%d.%05d ", c.number, c.count) }

// read notes what a file holds.
func (c *client) read(h *history, a func(string) act) error {
	from := c.c.now()
	text, err := os.ReadFile(c.path(h.what))
	if err != nil {
		return c.excuse(err)
	}
	return c.add(h, from, a(string(text)), nil)
}

// cell writes and reads a small file.
func (c *client) cell() error {
	if c.rnd.IntN(2) == 0 {
		return c.read(c.at.cell, func(text string) act { return got(text) })
	}
	return c.write(c.at.cell, 0, wrote(c.text()))
}

// log appends to a file and reads it.
func (c *client) log() error {
	if c.rnd.IntN(3) == 0 {
		return c.read(c.at.log, func(text string) act { return got(text) })
	}
	return c.write(c.at.log, os.O_APPEND, added(c.text()))
}

// write writes to a file, and syncs it or not.
func (c *client) write(h *history, flags int, a act) error {
	from := c.c.now()
	f, err := os.OpenFile(c.path(h.what), os.O_WRONLY|flags, 0)
	if err != nil {
		return c.excuse(err)
	}
	_, err = f.WriteString(c.text())
	synced := err == nil && c.rnd.IntN(2) == 0
	if synced {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	h.add(event{who: c.number, from: from, to: c.c.now(), act: a, err: err, unsure: err != nil, soft: !synced})
	return c.excuse(err)
}

// flock and fcntl write a file under a lock, and read it.
func (c *client) flock() error {
	return c.locked(c.at.flock, 0, lockParts, func(f *os.File, kind int16, wait bool) error {
		how := map[int16]int{unix.F_WRLCK: unix.LOCK_EX, unix.F_UNLCK: unix.LOCK_UN}[kind]
		if !wait {
			how |= unix.LOCK_NB
		}
		return patient(func() error { return unix.Flock(int(f.Fd()), how) })
	})
}

func (c *client) fcntl() error {
	from, to := 0, lockParts
	if c.rnd.IntN(2) == 0 {
		from = c.rnd.IntN(lockParts)
		to = from + 1 + c.rnd.IntN(lockParts-from)
	}
	return c.locked(c.at.fcntl, from, to, func(f *os.File, kind int16, wait bool) error {
		l, how := unix.Flock_t{Type: kind, Start: int64(from), Len: int64(to - from)}, unix.F_SETLK
		if wait {
			how = unix.F_SETLKW
		}
		return patient(func() error { return unix.FcntlFlock(f.Fd(), how, &l) })
	})
}

// locked takes a lock, writes, and releases it. What it writes under the lock of all parts is durable at once.
func (c *client) locked(h *history, low, high int, lock func(f *os.File, kind int16, wait bool) error) error {
	if c.rnd.IntN(4) == 0 {
		return c.read(h, func(text string) act { return found(text) })
	}
	from := c.c.now()
	f, err := os.OpenFile(c.path(h.what), os.O_RDWR, 0)
	if err != nil {
		return c.excuse(err)
	}
	defer f.Close()
	wait := c.rnd.IntN(3) > 0
	err = lock(f, unix.F_WRLCK, wait)
	refused := !wait && errors.Is(err, unix.EAGAIN)
	if refused {
		err = nil
	}
	if err := c.add(h, from, took{c.number, low, high, refused}, err); err != nil || refused {
		return err
	}
	for range c.rnd.IntN(3) {
		if high-low < lockParts || err != nil {
			break
		}
		if g := c.grip.Swap(nil); g != nil {
			close(g.held)
			<-g.free
		}
		time.Sleep(time.Duration(c.rnd.IntN(30)) * time.Millisecond)
		now := c.c.now()
		text := c.text()
		if _, err = f.WriteAt([]byte(text), 0); err == nil {
			err = f.Sync()
		}
		c.count++
		if err := c.add(h, now, changed{c.number, text}, err); err != nil {
			return err
		}
	}
	from = c.c.now()
	return c.add(h, from, gave{c.number, false}, lock(f, unix.F_UNLCK, true))
}

// names makes, moves, links, removes and looks at files.
func (c *client) names() error {
	name, all := c.rnd.IntN(len(sharedNames)), []int{0, 1, 2, 3, 4}
	switch c.rnd.IntN(10) {
	case 0, 1:
		return c.ask([]int{name}, func() (act, bool, error) {
			file := c.at.file()
			err := c.create(sharedNames[name], file)
			there := is(&err, unix.EEXIST)
			return made{name, file, there}, !there, err
		})
	case 2:
		return c.replace(name)
	case 3, 4:
		from := c.rnd.IntN(movable)
		to := (from + 1 + c.rnd.IntN(movable-1)) % movable
		return c.ask([]int{from, to}, func() (act, bool, error) {
			err := unix.Renameat2(unix.AT_FDCWD, c.name(from), unix.AT_FDCWD, c.name(to), unix.RENAME_NOREPLACE)
			gone, there := is(&err, unix.ENOENT), is(&err, unix.EEXIST)
			return moved{from, to, gone, there}, !gone && !there, err
		})
	case 5:
		return c.ask([]int{name}, func() (act, bool, error) {
			err := unix.Unlink(c.name(name))
			gone := is(&err, unix.ENOENT)
			return removed{name, gone}, !gone, err
		})
	case 6:
		return c.link(name, movable+c.rnd.IntN(len(sharedNames)-movable))
	case 7:
		return c.ask(all, func() (act, bool, error) {
			d, err := os.Open(c.path("names"))
			if err != nil {
				return listed(nil), false, err
			}
			defer d.Close()
			list, err := d.Readdirnames(-1)
			list = slices.DeleteFunc(list, func(n string) bool { return len(n) > 1 }) // those of replace
			slices.Sort(list)
			return listed(list), false, err
		})
	}
	return c.ask([]int{name}, func() (act, bool, error) { return c.stat(name) })
}

func (c *client) stat(name int) (act, bool, error) {
	var st unix.Stat_t
	err := unix.Lstat(c.name(name), &st)
	is(&err, unix.ENOENT)
	return seen{name, uint16(st.Mode & 0o7777)}, false, err
}

func (c *client) name(i int) string { return c.path(filepath.Join("names", sharedNames[i])) }

// create makes a file that is known by its mode.
func (c *client) create(name string, file uint16) error {
	fd, err := unix.Open(c.path(filepath.Join("names", name)), unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_CLOEXEC, uint32(file))
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// replace has a new file take a name, as programs do that write a new version.
func (c *client) replace(name int) error {
	file, fresh := c.at.file(), fmt.Sprintf("new-%d-%d", c.number, c.count)
	if err := c.create(fresh, file); err != nil {
		return c.excuse(err)
	}
	return c.ask([]int{name}, func() (act, bool, error) {
		return put{name, file}, true, unix.Rename(c.path(filepath.Join("names", fresh)), c.name(name))
	})
}

// link gives the file of one name another, whatever has become of the first.
func (c *client) link(name, to int) error {
	fd, file := -1, uint16(0)
	defer func() { _ = unix.Close(fd) }()
	err := c.ask([]int{name}, func() (act, bool, error) {
		var st unix.Stat_t
		var err error
		if fd, err = unix.Open(c.name(name), unix.O_PATH|unix.O_CLOEXEC, 0); err == nil {
			err = unix.Fstat(fd, &st)
		}
		is(&err, unix.ENOENT)
		file = uint16(st.Mode & 0o7777)
		return seen{name, file}, false, err
	})
	if err != nil || file == 0 {
		return err
	}
	return c.ask([]int{to}, func() (act, bool, error) {
		err := unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", fd), unix.AT_FDCWD, c.name(to), unix.AT_SYMLINK_FOLLOW)
		gone, there := is(&err, unix.ENOENT), is(&err, unix.EEXIST)
		return linked{file, to, gone, there}, !gone && !there, err
	})
}

// is reports whether a call failed in a way that answers it. Then it is no failure.
func is(err *error, answer unix.Errno) bool {
	if !errors.Is(*err, answer) {
		return false
	}
	*err = nil
	return true
}

// stale is how old names and attributes may be that the kernel shows, with a little more, as it rounds.
const stale = time.Second + 50*time.Millisecond

// ask makes a call that is about names, which says whether it changed them. If not, its answer may be from what the kernel was
// told at most a second ago, by a call that had begun long before.
func (c *client) ask(names []int, call func() (a act, changed bool, err error)) error {
	from := c.c.now()
	a, changed, err := call()
	e := event{who: c.number, from: from, to: c.c.now(), act: a, err: err, unsure: err != nil}
	c.past = append(slices.DeleteFunc(c.past, func(p silence) bool { return p.to < from-stale }), silence{from, e.to})
	switch {
	case err != nil && !changed:
		return c.excuse(err)
	case !changed:
		e.from = c.known(from, names)
	case err == nil:
		for _, n := range names {
			c.own[n] = from
		}
	}
	c.at.names.add(e)
	return c.excuse(err)
}

// known is the moment from which on the kernel may know names: it knows what this mount changed itself.
func (c *client) known(from time.Duration, names []int) time.Duration {
	earliest, own := from, from
	for _, p := range c.past {
		earliest = min(earliest, p.from)
	}
	for _, n := range names {
		own = min(own, c.own[n])
	}
	return max(earliest, own)
}

// look notes what all is in the end.
func (c *client) look() error {
	for name := range sharedNames {
		err := c.ask([]int{name}, func() (act, bool, error) { return c.stat(name) })
		if err != nil {
			return err
		}
	}
	return errors.Join(
		c.read(c.at.cell, func(text string) act { return got(text) }), c.read(c.at.log, func(text string) act { return got(text) }),
		c.read(c.at.object, func(text string) act { return got(text) }),
		c.read(c.at.flock, func(text string) act { return found(text) }), c.read(c.at.fcntl, func(text string) act { return found(text) }),
	)
}
