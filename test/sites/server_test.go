package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// server is a strake process on a data directory of its own.
type server struct {
	bin, dir string
	args     []string
	process  *harness.Process // nil: it does not run
	earlier  string           // output of the processes before
	way      *way             // that other servers take to this one
}

// launch starts the process, and waits for nothing.
func (s *server) launch(listen string) (err error) {
	cmd := exec.Command(s.bin, append([]string{"--data", s.dir, "serve", "--listen", listen}, s.args...)...)
	cmd.Env = append(os.Environ(), "STRAKE_DISCOVER=off")
	s.process, err = harness.Launch(cmd)
	return err
}

func (s *server) start(ctx context.Context) error {
	if err := s.launch("127.0.0.1:0"); err != nil {
		return err
	}
	var st api.Status
	err := s.process.Await(func() (err error) {
		if st, err = call[api.Status](ctx, s, http.MethodGet, "/v1/status", nil); err == nil && !st.Ready {
			err = errors.New("the server is not ready")
		}
		return err
	})
	if err == nil && s.way == nil {
		s.way, err = newWay()
	}
	if err == nil {
		s.way.lead(st.Rest)
	}
	return err
}

// output is what all processes of the server have printed.
func (s *server) output() string {
	if s.process == nil {
		return s.earlier
	}
	return s.earlier + s.process.Output()
}

// kill ends the server at once.
func (s *server) kill() {
	if s.process != nil {
		s.process.Kill()
		s.earlier, s.process = s.output(), nil
	}
	if s.way != nil { // the server of another test may get the port
		s.way.lead("")
	}
}

// stop ends the server as its user would.
func (s *server) stop() error {
	defer s.kill()
	return s.process.Stop()
}

// call asks the server over its socket.
func call[Resp any](ctx context.Context, s *server, method, path string, req any) (Resp, error) {
	return client.Call[Resp](ctx, client.Dial("", "", s.dir), method, path, req)
}

// try gives a command to the server, and returns what it printed.
func (s *server) try(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, s.bin, append([]string{"--data", s.dir}, args...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("strake %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

func (s *server) token() (string, error) {
	b, err := os.ReadFile(filepath.Join(s.dir, "token"))
	return strings.TrimSpace(string(b)), err
}

// mount is a volume as a program on another machine has it.
func (s *server) mount(ctx context.Context, volume string) (*remote.FS, error) {
	began := time.Now()
	return remote.Open(ctx, remote.Options{
		Dial: func(ctx context.Context) (net.Conn, error) {
			return client.Dial("", "", s.dir).Upgrade(ctx, "/v1/remote", api.SessionProtocol)
		},
		Volume: volume, Host: "tester", Dir: "/", SinceBoot: func() time.Duration { return time.Since(began) },
	})
}

// fsck checks the data directory of a server that has ended.
func (s *server) fsck(ctx context.Context) error {
	_, err := s.try(ctx, "fsck")
	return err
}

// way carries connections to a server, wherever that listens now, and can be cut.
type way struct {
	l net.Listener

	mu    sync.Mutex
	to    string            // guarded by mu
	open  map[net.Conn]bool // guarded by mu
	drops int               // how many of the next connections are broken off; guarded by mu
	tasks sync.WaitGroup
}

func newWay() (*way, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	w := &way{l: l, open: map[net.Conn]bool{}}
	w.tasks.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			w.tasks.Go(func() { w.carry(c) })
		}
	})
	return w, nil
}

func (w *way) address() string { return w.l.Addr().String() }

func (w *way) lead(to string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.to = to
}

func (w *way) carry(c net.Conn) {
	defer c.Close()
	w.mu.Lock()
	to, drop := w.to, w.drops > 0
	w.drops--
	w.mu.Unlock()
	if drop {
		return
	}
	s, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer s.Close()
	w.mu.Lock()
	w.open[c] = true
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.open, c)
	}()
	var both sync.WaitGroup
	both.Go(func() { _, _ = io.Copy(s, c); _ = s.Close() })
	both.Go(func() { _, _ = io.Copy(c, s); _ = c.Close() })
	both.Wait()
}

// dropNext breaks the next connection off.
func (w *way) dropNext() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drops = 1
}

// cut ends all connections.
func (w *way) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.open {
		_ = c.Close()
	}
}

func (w *way) close() error {
	err := w.l.Close()
	w.cut()
	w.tasks.Wait()
	return err
}

var errBehind = errors.New("the replica does not catch up")
