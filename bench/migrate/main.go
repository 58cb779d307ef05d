// Command migrate compares "strake migrate" with rsync and rclone, which write into a mount. They take turns on
// one disk, in a network namespace of their own. See ../README.md.
//
// It owns: the trees, the measures and their bars. It must not know the programs but by their command lines.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"

	"github.com/strakefs/strake/bench/rig"
)

// options of a run, from the command line.
type options struct {
	strake, rclone         string // binaries
	only                   *regexp.Regexp
	files, many, directory int
	largeMiB               int
	rounds                 int
	dir                    string
	verbose                bool
}

func main() {
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.rclone, "rclone", "", "rclone binary (default: the one on the PATH, if any)")
	flag.Func("only", "measure only the trees that match: small large many", func(text string) (err error) {
		o.only, err = regexp.Compile(text)
		return err
	})
	flag.IntVar(&o.files, "files", 100_000, "small files")
	flag.IntVar(&o.many, "many", 0, "also measure strake migrate alone with this many small files")
	flag.IntVar(&o.directory, "directory", 100, "small files in one directory")
	flag.IntVar(&o.largeMiB, "size", 256, "MiB of each of the four large files")
	flag.IntVar(&o.rounds, "rounds", 3, "turns of each program; the median is printed")
	flag.StringVar(&o.dir, "dir", "", "directory on the disk to use (default: that for temporary files)")
	flag.BoolVar(&o.verbose, "v", false, "print each figure as it is taken")
	flag.Parse()
	os.Exit(rig.Main("migrate", o.strake, o.run))
}

// copier is a program that is measured.
type copier struct {
	name    string
	command func(s *server, source string) []string
}

// copiers has Strake first.
func (o *options) copiers() ([]copier, error) {
	if _, err := exec.LookPath("rsync"); err != nil {
		return nil, fmt.Errorf("install rsync: %w", err)
	}
	list := []copier{
		{rig.Strake, func(s *server, source string) []string {
			return []string{o.strake, "migrate", "--data", s.data(), "--journal", s.Dir + "/journal", source + "/", "/" + copyName}
		}},
		{"rsync", func(s *server, source string) []string { return []string{"rsync", "-aHAXS", source + "/", s.copy()} }},
	}
	rclone := o.rclone
	if rclone == "" {
		rclone = "rclone"
	}
	if _, err := exec.LookPath(rclone); err != nil && o.rclone != "" {
		return nil, err
	} else if err != nil {
		fmt.Fprintln(os.Stderr, "migrate: rclone is not measured: install it, or name it with -rclone")
		return list, nil
	}
	return append(list, copier{"rclone", func(s *server, source string) []string {
		return []string{rclone, "copy", "--config", os.DevNull, "--metadata", "--transfers", "8", "--ignore-checksum", source, s.copy()}
	}}), nil
}

// workload is a tree, and how it is measured.
type workload struct {
	name string
	tree tree
	// bar is the least ratio of Strake's speed to the faster peer's. With 0, Strake is measured alone and once.
	bar   float64
	again bool // a second run is measured too
}

func (o *options) workloads() []workload {
	small := func(files int) tree {
		return tree{files: files, perDirectory: o.directory, minSize: 1, maxSize: 8 << 10}
	}
	return slices.DeleteFunc([]workload{
		{"small", small(o.files), 2, true},
		{"large", tree{files: 4, perDirectory: 4, minSize: int64(o.largeMiB) << 20, maxSize: int64(o.largeMiB) << 20}, 1, false},
		{"many", small(o.many), 0, true},
	}, func(w workload) bool { return w.tree.files < 1 || w.tree.maxSize < 1 || !o.only.MatchString(w.name) })
}

// run measures and prints; missed is whether a bar was.
func (o *options) run(ctx context.Context) (missed bool, err error) {
	if o.rounds < 1 || o.directory < 1 || len(o.workloads()) == 0 {
		return false, errors.New("nothing to measure: see -help for -only, -many, -directory and -rounds")
	}
	copiers, err := o.copiers()
	if err != nil {
		return false, err
	}
	res := rig.Results{}
	for _, w := range o.workloads() {
		if err := o.measure(ctx, w, copiers, res); err != nil {
			return false, fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return printTable(os.Stdout, res, copiers, o.workloads()), nil
}

// measure takes all turns of a workload.
func (o *options) measure(ctx context.Context, w workload, copiers []copier, res rig.Results) (err error) {
	source, err := os.MkdirTemp(o.dir, "strake-source")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(source)) }()
	want, err := w.tree.write(ctx, source)
	if err != nil {
		return err
	}
	rounds := o.rounds
	if w.bar == 0 {
		rounds, copiers = 1, copiers[:1]
	}
	for round := range rounds {
		for i := range copiers {
			c := copiers[(round+i)%len(copiers)]
			figures, err := o.turn(ctx, w, c, source, want)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			for i, r := range w.rows() {
				if res.Add(c.name, r.title, figures[i]); o.verbose {
					fmt.Fprintf(os.Stderr, "%s: %s: %.2f\n", c.name, r.title, figures[i])
				}
			}
		}
	}
	return nil
}
