// Command nfs compares Strake's NFS server with nfs-ganesha on ext4, and its 9P server with diod. They take turns on one
// disk, and the client is the Linux kernel's, in a virtual machine. See ../README.md.
//
// It owns: the measures and their bar. It must not know the servers but by their command lines and protocols.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/bench/rig"
)

// options of a run, from the command line.
type options struct {
	strake, ganesha string // binaries
	diod            string
	versions        []string
	only, servers   *regexp.Regexp
	rounds          int
	load            load
	dir             string
	xfs, verbose    bool
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == clientArg {
		if err := obey(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
		return
	}
	o := options{only: regexp.MustCompile(""), servers: regexp.MustCompile("")}
	pattern := func(to **regexp.Regexp) func(string) error {
		return func(text string) (err error) { *to, err = regexp.Compile(text); return err }
	}
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.ganesha, "ganesha", "ganesha.nfsd", "binary of nfs-ganesha")
	flag.StringVar(&o.diod, "diod", "diod", "binary of diod")
	versions := flag.String("versions", "3,4.2", "separated by commas: 3, 4.1 and 4.2 of NFS, and 9p")
	flag.Func("only", "measure only the rows that match: write read create stat unlink untar", pattern(&o.only))
	flag.Func("servers", "measure only the servers that match: strake durable plain", pattern(&o.servers))
	flag.IntVar(&o.rounds, "rounds", 3, "turns of each server; the median is printed")
	flag.IntVar(&o.load.MiB, "size", 256, "MiB of the large file")
	flag.IntVar(&o.load.Files, "files", 2000, "files that are created, looked at and unlinked")
	flag.IntVar(&o.load.TarFiles, "tar", 500, "files in the archive")
	flag.IntVar(&o.load.Programs, "programs", 1, "that share the files of create, stat and unlink, each in a directory of its own")
	flag.StringVar(&o.dir, "dir", "", "directory on the disk to use (default: that for temporary files)")
	flag.BoolVar(&o.xfs, "xfs", false, "use XFS with wsync instead of ext4, which makes ganesha's attributes durable too")
	flag.BoolVar(&o.verbose, "v", false, "print each measure as it is taken")
	flag.Parse()
	o.versions = strings.Split(*versions, ",")
	if err := o.check(); err != nil {
		fmt.Fprintln(os.Stderr, "nfs:", err)
		os.Exit(2)
	}
	os.Exit(rig.Main("nfs", o.strake, o.run))
}

func (o *options) check() error {
	for _, v := range o.versions {
		if v != "3" && v != "4.1" && v != "4.2" && v != nineP {
			return fmt.Errorf("-versions: %q is not one of 3, 4.1, 4.2 and 9p", v)
		}
		if v == nineP && o.xfs {
			return errors.New("-xfs would make only diod wait for the disk: measure 9p without it")
		}
	}
	if min(o.rounds, o.load.MiB, o.load.Files, o.load.TarFiles, o.load.Programs) < 1 {
		return errors.New("-rounds, -size, -files, -tar and -programs must be at least 1")
	}
	if len(o.chosen()) == 0 || len(o.systems(o.versions[0])) == 0 {
		return errors.New("nothing to measure: see -help for -only and -servers")
	}
	return nil
}

// chosen are the rows that are printed.
func (o *options) chosen() []row {
	return slices.DeleteFunc(rows(), func(r row) bool { return !o.only.MatchString(r.name) })
}

// taken are the chosen rows and those that make their files.
func (o *options) taken() []row {
	chosen := o.chosen()
	return slices.DeleteFunc(rows(), func(r row) bool {
		return !slices.ContainsFunc(chosen, func(c row) bool { return c.name == r.name || c.after == r.name })
	})
}

// run measures and prints; missed is whether the bar was.
func (o *options) run(ctx context.Context) (missed bool, err error) {
	dir, err := os.MkdirTemp(o.dir, "strake-nfs")
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := nameHosts(dir); err != nil {
		return false, err
	}
	d, err := makeDisk(ctx, dir, o.load.room(), o.xfs)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, d.close()) }()
	c, err := bootClient(ctx, dir)
	if err != nil {
		return false, err
	}
	defer c.close()
	portmapper, err := startPortmapper(ctx, dir)
	if err != nil {
		return false, err
	}
	defer portmapper.Kill()
	res := results{}
	for round := range o.rounds {
		for _, version := range o.versions {
			systems := o.systems(version)
			for i := range systems {
				t := turn{o, d, c, systems[(i+round)%len(systems)], version}
				if err := t.take(ctx, res); err != nil {
					return false, fmt.Errorf("%s, version %s: %w", t.system.title, version, err)
				}
			}
		}
	}
	return res.print(os.Stdout, o.systems, o.versions, o.chosen()), nil
}
