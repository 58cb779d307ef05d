package cluster

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// worker is a program that works on a mount, step by step. It knows what must be there.
type worker struct {
	name    string
	steps   atomic.Int64 // that it has done
	longest atomic.Int64 // nanoseconds that one took
	failure atomic.Pointer[error]
	check   func(fresh string, home *machine) // in the end, through a new mount and a node
}

// load starts all programs.
func (s *storm) load() {
	dir := s.dirs[0]
	for _, name := range []string{"names", "claims", "large"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			s.t.Fatal(err)
		}
	}
	for _, name := range []string{"flock", "fcntl"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("0"), 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	claims := &claims{won: map[int]int{}, tried: map[int]bool{}}
	shared := &records{file: "shared", last: map[string]int{}}
	flocks, fcntls := &counter{file: "flock", lock: flock, oldDir: s.oldDir}, &counter{file: "fcntl", lock: fcntl, oldDir: s.oldDir}
	s.checks = []func(string, *machine){shared.check(s), claims.check(s), flocks.check(s), fcntls.check(s)} // of what they share
	for i, dir := range s.dirs {
		on := fmt.Sprintf("c%d", i)
		own := &records{file: "own-" + on, last: map[string]int{}}
		s.start("append "+on, own.append(dir, on), own.check(s))
		s.start("append shared "+on, shared.append(dir, on), nil)
		names := &names{s: s, dir: "names/" + on, there: map[string]string{}}
		s.start("names "+on, names.step(dir), names.check)
		s.start("claims "+on, claims.step(dir), nil)
		blocks := &blocks{file: "blocks-" + on, rnd: rand.New(rand.NewPCG(*flagSeed, uint64(i)))}
		s.start("blocks "+on, blocks.step(dir), blocks.check(s))
		s.start("flock "+on, flocks.step(dir), nil)
		s.start("fcntl "+on, fcntls.step(dir), nil)
		large := &large{s: s, on: on, sums: map[string][32]byte{}, rnd: rand.NewChaCha8([32]byte{byte(*flagSeed), byte(i)})}
		s.start("large "+on, large.step(dir, s.dirs[1-i]), large.check)
	}
}

func (s *storm) start(name string, step func(i int) error, check func(fresh string, home *machine)) {
	w := &worker{name: name, check: check}
	s.work = append(s.work, w)
	s.done.Go(func() {
		for i := 1; ; i++ {
			begin := time.Now()
			if err := step(i); err != nil {
				err = fmt.Errorf("%s, after %v: %w", time.Now().UTC().Format("15:04:05.000"), time.Since(begin), err)
				w.failure.Store(&err)
				return
			}
			w.longest.Store(max(w.longest.Load(), int64(time.Since(begin))))
			w.steps.Add(1)
			pause := 20 * time.Millisecond // the machine has others to serve
			if s.slow.Load() {
				pause = 5 * time.Second
			}
			select {
			case <-s.stop:
				return
			case <-time.After(pause):
			}
		}
	})
}

// records are numbered lines that programs append to a file.
type records struct {
	file string
	mu   sync.Mutex
	last map[string]int // acknowledged, of each program; guarded by mu
}

func (r *records) append(dir, who string) func(int) error {
	var f *os.File
	return func(i int) (err error) {
		if f == nil {
			if f, err = os.OpenFile(filepath.Join(dir, r.file), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600); err != nil {
				return err
			}
		}
		// All lines have 16 bytes: the kernel makes two writes of one that would cross a page of its own, and what
		// another machine appends can come between these, also when no node fails.
		line := fmt.Appendf(nil, "%s %012d\n", who, i)
		// Not by f.Write, which would go on after a part: others may have appended something since.
		var n int
		if err := patient(func() (err error) { n, err = syscall.Write(int(f.Fd()), line); return err }); err != nil || n != len(line) {
			return fmt.Errorf("%s: %d of %d bytes were written: %w", r.file, n, len(line), err)
		}
		if err := f.Sync(); err != nil {
			return err
		}
		r.mu.Lock()
		r.last[who] = i
		r.mu.Unlock()
		if i%50 == 0 {
			err, f = f.Close(), nil
		}
		return err
	}
}

func (r *records) check(s *storm) func(string, *machine) {
	return func(fresh string, home *machine) {
		text, err := os.ReadFile(filepath.Join(fresh, r.file))
		if err != nil {
			s.t.Error(err)
			return
		}
		if got := home.run("cat", "/"+r.file); got != string(text) {
			s.t.Errorf("%s has %d bytes by strake cat, and %d by a mount", r.file, len(got), len(text))
		}
		seen := map[string]int{}
		for i, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
			who, number, _ := strings.Cut(line, " ")
			if n, err := strconv.Atoi(number); err != nil || n != seen[who]+1 {
				at := strings.Index(string(text), "\n"+line+"\n") + 1
				s.t.Errorf("%s: line %d, at byte %d, is not the next record of a program: %q", r.file, i+1, at, text[max(0, at-40):min(len(text), at+60)])
				return
			}
			seen[who]++
		}
		if !maps.Equal(seen, r.last) {
			s.t.Errorf("%s: records %v were acknowledged, and %v are there", r.file, r.last, seen)
		}
	}
}

// names are files of one program that it makes, renames and removes. Their content is durable.
type names struct {
	s     *storm
	dir   string
	there map[string]string // what each holds
}

func (n *names) step(mount string) func(int) error {
	at := func(name string) string { return filepath.Join(mount, n.dir, name) }
	return func(i int) error {
		if i == 1 {
			if err := os.Mkdir(filepath.Join(mount, n.dir), 0o700); err != nil {
				return err
			}
		}
		text, first, second := fmt.Sprintf("file %d", i), fmt.Sprintf("a%d", i), fmt.Sprintf("b%d", i)
		if err := create(at(first), []byte(text)); err != nil {
			return err
		}
		switch n.there[first] = text; i % 4 {
		case 0: // a new version takes the place of the old
			second = "current"
			fallthrough
		case 1, 2:
			if err := os.Rename(at(first), at(second)); err != nil {
				return err
			}
			delete(n.there, first)
			n.there[second] = text
		case 3:
			if err := os.Link(at(first), at(second)); err != nil {
				return err
			}
			if err := os.Remove(at(first)); err != nil {
				return err
			}
			delete(n.there, first)
			n.there[second] = text
		}
		if old := fmt.Sprintf("b%d", i-20); n.there[old] != "" {
			if err := os.Remove(at(old)); err != nil {
				return err
			}
			delete(n.there, old)
		}
		if _, err := os.Lstat(at(first)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is there after it was renamed (%w)", first, err)
		}
		if got, err := os.ReadFile(at(second)); err != nil || string(got) != text {
			return fmt.Errorf("%s holds %q instead of %q (%w)", second, got, text, err)
		}
		if i%10 == 0 {
			return n.compare(mount)
		}
		return nil
	}
}

func (n *names) compare(mount string) error {
	list, err := os.ReadDir(filepath.Join(mount, n.dir))
	if err != nil {
		return err
	}
	var got []string
	for _, e := range list {
		got = append(got, e.Name())
	}
	slices.Sort(got)
	if want := slices.Sorted(maps.Keys(n.there)); !slices.Equal(got, want) {
		return fmt.Errorf("%s has the names %v, want %v", n.dir, got, want)
	}
	return nil
}

func (n *names) check(fresh string, home *machine) {
	if err := n.compare(fresh); err != nil {
		n.s.t.Error(err)
	}
	for name, want := range n.there {
		if got, err := os.ReadFile(filepath.Join(fresh, n.dir, name)); err != nil || string(got) != want {
			n.s.t.Errorf("%s/%s holds %q instead of %q (%v)", n.dir, name, got, want, err)
		}
	}
	if got := home.run("cat", "/"+n.dir+"/current"); got != n.there["current"] {
		n.s.t.Errorf("%s/current holds %q by strake cat, want %q", n.dir, got, n.there["current"])
	}
}

// create makes a file that must not be there yet, and makes it durable.
func create(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// claims are names that all programs try to make: one succeeds.
type claims struct {
	mu    sync.Mutex
	won   map[int]int  // how many made a name; guarded by mu
	tried map[int]bool // guarded by mu
}

func (c *claims) step(dir string) func(int) error {
	return func(i int) error {
		err := os.Mkdir(filepath.Join(dir, "claims", strconv.Itoa(i)), 0o700)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.tried[i] = true; err == nil {
			c.won[i]++
		}
		return nil
	}
}

func (c *claims) check(s *storm) func(string, *machine) {
	return func(fresh string, _ *machine) {
		for i := range c.tried {
			if c.won[i] != 1 {
				s.t.Errorf("%d programs made the directory %d, want one", c.won[i], i)
			}
		}
		if list, err := os.ReadDir(filepath.Join(fresh, "claims")); err != nil || len(list) != len(c.tried) {
			s.t.Errorf("%d directories are there, want %d (%v)", len(list), len(c.tried), err)
		}
	}
}

// blocks is a file whose parts are written again and again, like a database.
type blocks struct {
	file string
	rnd  *rand.Rand
	f    *os.File
	now  [32]uint64 // the step that wrote each block last
}

const blockSize = 5000 // no multiple of what a file system likes

func block(i int, step uint64) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(i)<<48|step), blockSize/8)
}

func (b *blocks) step(dir string) func(int) error {
	return func(step int) (err error) {
		if b.f == nil {
			if b.f, err = os.OpenFile(filepath.Join(dir, b.file), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
				return err
			}
		}
		for range 1 + b.rnd.IntN(3) {
			i := b.rnd.IntN(len(b.now))
			if _, err := b.f.WriteAt(block(i, uint64(step)), int64(i)*blockSize); err != nil {
				return err
			}
			b.now[i] = uint64(step)
		}
		if step%3 > 0 { // what is not synced is the mount's to keep
			if err := b.f.Sync(); err != nil {
				return err
			}
		}
		i := b.rnd.IntN(len(b.now))
		return b.compare(b.f, i)
	}
}

func (b *blocks) compare(f *os.File, i int) error {
	if b.now[i] == 0 {
		return nil
	}
	got := make([]byte, blockSize)
	if _, err := f.ReadAt(got, int64(i)*blockSize); err != nil {
		return err
	}
	if !bytes.Equal(got, block(i, b.now[i])) {
		return fmt.Errorf("%s: block %d begins with %x, want what step %d wrote", b.file, i, got[:16], b.now[i])
	}
	return nil
}

func (b *blocks) check(s *storm) func(string, *machine) {
	return func(fresh string, _ *machine) {
		if err := b.f.Close(); err != nil {
			s.t.Error(err)
		}
		f, err := os.Open(filepath.Join(fresh, b.file))
		if err != nil {
			s.t.Error(err)
			return
		}
		defer f.Close()
		for i := range b.now {
			if err := b.compare(f, i); err != nil {
				s.t.Error(err)
			}
		}
	}
}

// counter is a number in a file, which programs on all machines raise while they have its lock.
type counter struct {
	file   string
	lock   func(f *os.File, take bool) error
	holder atomic.Pointer[string] // who has the lock; nil: nobody
	raised atomic.Int64
	oldDir string // as in storm
}

// flock and fcntl take or release a lock of a whole file. Go's own signals interrupt them.
func flock(f *os.File, take bool) error {
	how := unix.LOCK_UN
	if take {
		how = unix.LOCK_EX
	}
	return patient(func() error { return unix.Flock(int(f.Fd()), how) })
}

func fcntl(f *os.File, take bool) error {
	l := unix.Flock_t{Type: unix.F_UNLCK}
	if take {
		l.Type = unix.F_WRLCK
	}
	return patient(func() error { return unix.FcntlFlock(f.Fd(), unix.F_SETLKW, &l) })
}

func patient(call func() error) error {
	for {
		if err := call(); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

func (c *counter) step(dir string) func(int) error {
	return func(i int) error {
		f, err := os.OpenFile(filepath.Join(dir, c.file), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		const restartSys = syscall.Errno(512) // mounts before 0.23.0 leak it if the server cancels the wait
		for err = c.lock(f, true); dir == c.oldDir && errors.Is(err, restartSys); {
			err = c.lock(f, true)
		}
		if err != nil {
			return fmt.Errorf("lock: %w", err)
		}
		me := fmt.Sprintf("%s, step %d, since %s", dir, i, time.Now().UTC().Format("15:04:05.000"))
		if other := c.holder.Swap(&me); other != nil {
			return fmt.Errorf("another has the lock of %s, too: %s", c.file, *other)
		}
		if err := c.raise(filepath.Join(dir, c.file), i%2 == 0); err != nil {
			return err
		}
		c.holder.Store(nil)
		if err := c.lock(f, false); err != nil {
			return fmt.Errorf("unlock: %w", err)
		}
		return f.Close()
	}
}

func (c *counter) raise(path string, sync bool) error {
	// Who opens a file sees what others wrote before they closed theirs. But to close any file releases the locks
	// that fcntl took of it, so the number has a file of its own.
	path += ".number"
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if want := strconv.FormatInt(c.raised.Load(), 10); string(text) != want && c.raised.Load() > 0 {
		return fmt.Errorf("%s is %q, want %s", path, text, want)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteString(strconv.FormatInt(c.raised.Load()+1, 10)); err != nil {
		return err
	}
	if sync {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	if err := f.Close(); err != nil {
		return err
	}
	c.raised.Add(1)
	return nil
}

func (c *counter) check(s *storm) func(string, *machine) {
	return func(fresh string, _ *machine) {
		want := strconv.FormatInt(c.raised.Load(), 10)
		if got, err := os.ReadFile(filepath.Join(fresh, c.file+".number")); err != nil || string(got) != want {
			s.t.Errorf("%s was raised to %s, and is %q (%v)", c.file, want, got, err)
		}
	}
}

// large are files of some megabytes, which a program on the other machine reads.
type large struct {
	s    *storm
	on   string
	rnd  *rand.ChaCha8
	sums map[string][32]byte
}

func (l *large) step(dir, other string) func(int) error {
	return func(i int) error {
		data := make([]byte, 200_000+l.rnd.Uint64()%3_000_000)
		_, _ = l.rnd.Read(data)
		name := fmt.Sprintf("large/%s-%d", l.on, i)
		if err := create(filepath.Join(dir, name), data); err != nil {
			return err
		}
		l.sums[name] = sha256.Sum256(data)
		if err := l.compare(other, name); err != nil {
			return err
		}
		if old := fmt.Sprintf("large/%s-%d", l.on, i-8); i > 8 {
			if err := os.Remove(filepath.Join(dir, old)); err != nil {
				return err
			}
			delete(l.sums, old)
		}
		time.Sleep(200 * time.Millisecond)
		return nil
	}
}

func (l *large) compare(dir, name string) error {
	got, err := os.ReadFile(filepath.Join(dir, name))
	if err == nil && sha256.Sum256(got) != l.sums[name] {
		err = fmt.Errorf("%s has %d bytes, other than those written", name, len(got))
	}
	return err
}

func (l *large) check(fresh string, home *machine) {
	for name, sum := range l.sums {
		if err := l.compare(fresh, name); err != nil {
			l.s.t.Error(err)
		}
		if got := home.run("cat", "/"+name); sha256.Sum256([]byte(got)) != sum {
			l.s.t.Errorf("%s has %d bytes by strake cat, other than those written", name, len(got))
		}
	}
}
