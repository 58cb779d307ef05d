package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

// bash is a command that runs a script, whose output is the command's. Its input is "input".
func bash(t *testing.T, script string) *Command {
	t.Helper()
	harness.Landlock(t)
	in, err := NewInput()
	if err == nil {
		_, err = in.WriteString("input\n")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close() })
	return &Command{Path: harness.Tool(t, "bash"), Args: []string{"--norc", "-c", "exec >" + OutputPath + "; " + script}, Input: in, Memory: 32 << 20, Time: time.Minute}
}

func output(ctx context.Context, c *Command) (text string, err error) {
	err = c.Run(ctx, func(r io.Reader) error {
		b, _ := io.ReadAll(r)
		if text = strings.TrimSpace(string(b)); text == "" {
			return io.EOF
		}
		return nil
	})
	return text, err
}

func TestConfinement(t *testing.T) {
	t.Setenv("SECRET", "secret")
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte("secret\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	for script, allowed := range map[string]bool{
		"read a <" + InputPath + " && [ $a = input ]":    true,
		"[ $OPENBLAS_NUM_THREADS$OMP_NUM_THREADS = 11 ]": true,
		"printf -v a %1000000s":                          true,

		"printf -v a %64000000s && [ ${#a} = 64000000 ]": false,
		"ulimit -d unlimited":                            false,
		"read a <" + secret:                              false,
		": >" + secret:                                   false,
		": >" + dir + "/new":                             false,
		"echo more >>" + InputPath:                       false,
		"[ -n \"$SECRET\" ]":                             false,
		"kill -0 $PPID":                                  false,
		"(true)":                                         false,
		fmt.Sprint(": 5<>/dev/tcp/127.0.0.1/", port):     false,
		fmt.Sprint(": 5<>/dev/udp/127.0.0.1/", port):     false,
	} {
		got, err := output(t.Context(), bash(t, "echo started; "+script+" && echo done"))
		if err != nil || strings.HasSuffix(got, "done") != allowed {
			t.Errorf("%s: %q, %v", script, got, err)
		}
	}
}

func TestTimeLimits(t *testing.T) {
	c := bash(t, "while :; do :; done")
	ctx, cancel := context.WithCancel(t.Context())
	if err := c.Run(ctx, func(r io.Reader) error { cancel(); _, err := r.Read(make([]byte, 1)); return err }); !errors.Is(err, io.EOF) {
		t.Errorf("when the context ends: %v", err)
	}
	harness.Slow(t)
	c.Time = 0
	if _, err := output(t.Context(), c); err == nil || !strings.Contains(err.Error(), "signal") {
		t.Errorf("when the processor time is used up: %v", err)
	}
}

// Landlock is refused, as by an old kernel or a filter of systemd.
func TestNotRunUnconfined(t *testing.T) {
	c := bash(t, "echo ran")
	runtime.LockOSThread() // for good: the thread ends with the test, and the filter with it
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_LANDLOCK_CREATE_RULESET, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Fatal(errno)
	}
	if got, err := output(t.Context(), c); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "Landlock") {
		t.Errorf("%q, %v", got, err)
	}
}
