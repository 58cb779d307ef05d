// Package rig runs servers for the benchmarks that compare Strake with other servers.
//
// It owns: the network namespace of a run, the processes of servers, how each peer is set up, a small S3
// client, and medians over rounds. It must not know what is measured, nor Strake or its peers but by their command
// lines and protocols.
package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// isolated is set in the environment of the process that has a network namespace of its own.
const isolated = "STRAKE_BENCH_ISOLATED"

// Main calls run in a network namespace of its own, so that neither clients nor servers can reach anything else.
// What it mounts is its own too, and ends with it. For that it starts this program again.
// strake is the value of its flag -strake: if that is empty, Main builds the binary and adds the flag.
// The result is the exit code: 1 if run missed a bar, 2 after an error.
func Main(name, strake string, run func(context.Context) (missed bool, err error)) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	missed, err := false, error(nil)
	if os.Getenv(isolated) == "" {
		err = isolate(ctx, strake)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return exit.ExitCode()
		}
	} else if err = Commands(ctx, "ip link set lo up"); err == nil {
		missed, err = run(ctx)
	}
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, name+":", err)
		return 2
	case missed:
		return 1
	}
	return 0
}

func isolate(ctx context.Context, strake string) error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	args := os.Args[1:]
	if strake == "" {
		dir, err := os.MkdirTemp("", "strake-bench")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		strake = filepath.Join(dir, "strake")
		if _, err := Output(exec.CommandContext(ctx, "go", "build", "-o", strake, "github.com/strakefs/strake/cmd/strake")); err != nil {
			return err
		}
		args = append([]string{"-strake", strake}, args...)
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it has servers to end
	cmd.Env = append(os.Environ(), isolated+"=1", "AWS_EC2_METADATA_DISABLED=true")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	return cmd.Run()
}

// Until tries until there is no error, for five minutes.
func Until(ctx context.Context, try func() error) error {
	for end := time.Now().Add(5 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

// Commands runs command lines whose words have no spaces, until one fails.
func Commands(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		if _, err := Output(exec.CommandContext(ctx, words[0], words[1:]...)); err != nil {
			return err
		}
	}
	return nil
}

// Output is what a command prints. An error includes its complaints.
func Output(cmd *exec.Cmd) (string, error) {
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %s\n%s%s", strings.Join(cmd.Args, " "), err.Error(), out, &complaints)
	}
	return strings.TrimSpace(string(out)), nil
}
