package rig

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
)

// Programs returns size bytes of real data that compresses: the beginning of a tar file of the Go toolchain and /usr/lib.
func Programs(ctx context.Context, size int64) ([]byte, error) {
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	tar := exec.CommandContext(ctx, "tar", "--create", "--sort=name", strings.TrimSpace(string(root))+"/", "/usr/lib")
	archive, err := tar.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := tar.Start(); err != nil {
		return nil, err
	}
	defer func() { _, _ = tar.Process.Kill(), tar.Wait() }() // the rest is not needed
	data := make([]byte, size)
	if _, err := io.ReadFull(archive, data); err != nil {
		return nil, fmt.Errorf("the Go toolchain and /usr/lib have less than %d MiB: %w", size>>20, err)
	}
	return data, nil
}
