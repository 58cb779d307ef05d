package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// binary is the test program of one package.
type binary struct {
	importPath string
	dir        string // of the sources, where the tests run
	path       string
}

// maxBatch bounds the packages of one go command, so that tests start before all are linked. Each command costs a
// second or two to load the import graph.
const maxBatch = 32

// linker builds test binaries.
type linker struct {
	dir    string // gets the binaries of this run
	cache  string // keeps those of the last run, because Go's build cache does not
	output func(text string)
}

// link builds the test binaries of the packages, and calls ready for each, in order. A package that fails to build is
// an error, but does not stop the others.
func (l linker) link(ctx context.Context, patterns []string, ready func(binary) error) error {
	all, err := listPackages(ctx, patterns)
	unbuilt := 0
	for n := 0; len(all) > 0 && ctx.Err() == nil; n++ {
		var batch []binary
		batch, all = nextBatch(all)
		err = errors.Join(err, l.build(ctx, filepath.Join(l.dir, strconv.Itoa(n)), batch))
		for _, b := range batch {
			if _, missing := os.Stat(b.path); missing != nil {
				unbuilt++
				continue
			}
			_, _ = os.Remove(l.cached(b)), os.Link(b.path, l.cached(b)) // without it, the next run links again
			err = errors.Join(err, ready(b))
		}
	}
	if unbuilt > 0 {
		err = errors.Join(err, fmt.Errorf("%d packages were not built", unbuilt))
	}
	return errors.Join(err, ctx.Err())
}

func (l linker) cached(b binary) string { return filepath.Join(l.cache, url.PathEscape(b.importPath)) }

// build sets the path of each binary of the batch. Nothing is there if its package does not build.
func (l linker) build(ctx context.Context, dir string, batch []binary) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	_ = os.MkdirAll(l.cache, 0o700) // the cache is optional
	args := []string{"test", "-c", "-vet=off", "-ldflags=-s", "-o", dir + "/"}
	for i := range batch {
		b := &batch[i]
		b.path = filepath.Join(dir, path.Base(b.importPath)+".test")
		_ = os.Link(l.cached(*b), b.path) // the go command replaces it unless its build ID is current
		args = append(args, b.importPath)
	}
	if exec.CommandContext(ctx, "go", args...).Run() == nil {
		return nil
	}
	// The old binary of a package that no longer builds is still there, and must not run.
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput()
	l.output(string(out))
	return err
}

// listPackages returns the packages that have tests, without a path yet.
func listPackages(ctx context.Context, patterns []string) (all []binary, err error) {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}"
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-find", "-f", format}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		importPath, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, binary{importPath: importPath, dir: dir})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s: no package has tests", strings.Join(patterns, " "))
	}
	return all, nil
}

// nextBatch takes the first packages whose names differ: go test -c refuses two of one name.
func nextBatch(all []binary) (batch, rest []binary) {
	for _, b := range all {
		sameName := func(other binary) bool { return path.Base(other.importPath) == path.Base(b.importPath) }
		if len(batch) == maxBatch || slices.ContainsFunc(batch, sameName) {
			rest = append(rest, b)
		} else {
			batch = append(batch, b)
		}
	}
	return batch, rest
}
