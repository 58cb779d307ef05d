package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// binary is the test program of one package.
type binary struct {
	importPath string
	dir        string // of the sources, where the tests run
	path       string
}

// keepBinary takes the place of each test's execution in go test. "go test -c" refuses two packages of the same name,
// and a go command for each package would load the import graph hundreds of times.
const keepBinary = `sh -c 'mkdir -p "$GOTMPDIR/$(pwd -P)" && ln "$0" "$GOTMPDIR/$(pwd -P)/${0##*/}"'`

// link builds the test binaries of the packages into dir, and calls ready for each, in order. It passes the compiler's
// messages to output. A package that fails to build is an error, but does not stop the others.
func link(ctx context.Context, dir string, patterns []string, output func(line string), ready func(binary) error) error {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}"
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-find", "-f", format}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	sources := map[string]string{}
	args := []string{"test", "-vet=off", "-count=1", "-exec", keepBinary}
	for line := range strings.Lines(string(out)) {
		importPath, source, _ := strings.Cut(strings.TrimSpace(line), " ")
		if sources[importPath], err = filepath.EvalSymlinks(source); err != nil {
			return err
		}
		args = append(args, importPath)
	}
	if len(sources) == 0 {
		return fmt.Errorf("%s: no package has tests", strings.Join(patterns, " "))
	}

	build := exec.CommandContext(ctx, "go", args...)
	build.Env = append(os.Environ(), "GOTMPDIR="+dir)
	pipe, err := build.StdoutPipe()
	if err != nil {
		return err
	}
	build.Stderr = build.Stdout
	if err := build.Start(); err != nil {
		return err
	}
	for lines := bufio.NewReader(pipe); ; {
		line, readErr := lines.ReadString('\n')
		if readErr != nil {
			break // Wait has the cause
		}
		f := strings.Fields(line)
		if len(f) < 2 || f[0] != "ok" {
			output(line)
			continue
		}
		b := binary{importPath: f[1], dir: sources[f[1]]}
		b.path = filepath.Join(dir, b.dir, filepath.Base(b.importPath)+".test")
		delete(sources, b.importPath)
		err = errors.Join(err, ready(b))
	}
	if waitErr := build.Wait(); waitErr != nil || len(sources) > 0 {
		err = errors.Join(err, waitErr, fmt.Errorf("%d packages were not built", len(sources)))
	}
	return err
}
