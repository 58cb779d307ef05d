package main

import (
	"os"
	"os/exec"

	"github.com/rogpeppe/go-internal/testscript"
)

// canDisk is the condition that this process may mount file systems.
func canDisk() bool {
	dir, err := os.MkdirTemp("", "disk")
	if err != nil || os.Getuid() != 0 {
		return false
	}
	defer os.RemoveAll(dir)
	if exec.Command("mount", "-t", "tmpfs", "-o", "size=1M", "strake-test", dir).Run() != nil {
		return false
	}
	return exec.Command("umount", dir).Run() == nil
}

// mountDisk NAME SIZE mounts a disk of its own at a directory, made if missing.
func mountDisk(ts *testscript.TestScript, _ bool, args []string) {
	at := ts.MkAbs(args[0])
	ts.Check(os.MkdirAll(at, 0o755))
	ts.Check(ts.Exec("mount", "-t", "tmpfs", "-o", "size="+args[1], "strake-test", at))
	ts.Defer(func() { _ = exec.Command("umount", "-l", at).Run() }) // mostly it is there no more
}

// unmountDisk NAME pulls a disk, whoever uses it.
func unmountDisk(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(ts.Exec("umount", "-l", ts.MkAbs(args[0])))
}
