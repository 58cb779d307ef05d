// Command objects compares single S3 servers: Strake, and the peers whose binaries it is given. They take turns
// on one disk, in a network namespace of their own. See ../README.md.
//
// It owns: the measures and their bar. It must not know the servers but by their command lines and S3.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// options of a run, from the command line.
type options struct {
	strake, minio, garage, weed string // binaries; a peer without one is left out
	only                        *regexp.Regexp
	span                        time.Duration
	rounds                      int
	dir                         string
}

func main() {
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.minio, "minio", "", "minio binary (default: MinIO is not measured)")
	flag.StringVar(&o.garage, "garage", "", "garage binary (default: Garage is not measured)")
	flag.StringVar(&o.weed, "weed", "", "weed binary (default: SeaweedFS is not measured)")
	flag.Func("only", "measure only the rows that match: put-4k get-4k head list list-after put-8m get-8m put-programs get-programs", func(text string) (err error) {
		o.only, err = regexp.Compile(text)
		return err
	})
	flag.DurationVar(&o.span, "time", 4*time.Second, "of each measure")
	flag.IntVar(&o.rounds, "rounds", 3, "turns of each server; the median is printed")
	flag.StringVar(&o.dir, "dir", "", "directory on the disk to use (default: that for temporary files)")
	flag.Parse()
	os.Exit(rig.Main("objects", o.strake, o.run))
}

// system is a server that is measured.
type system struct {
	name, binary string
	start        func(ctx context.Context, binary string, m *rig.Machine) (rig.Key, error)
}

// systems has Strake first.
func (o *options) systems() (list []system) {
	for _, s := range []system{
		{rig.Strake, o.strake, startStrake},
		{rig.MinIO, o.minio, func(ctx context.Context, binary string, m *rig.Machine) (rig.Key, error) {
			return rig.StartMinIO(ctx, binary, m)
		}},
		{rig.Garage, o.garage, func(ctx context.Context, binary string, m *rig.Machine) (rig.Key, error) {
			return rig.StartGarage(ctx, binary, m)
		}},
		{rig.SeaweedFS, o.weed, rig.StartSeaweedFS},
	} {
		if s.binary != "" {
			list = append(list, s)
		}
	}
	return list
}

func startStrake(ctx context.Context, binary string, m *rig.Machine) (key rig.Key, err error) {
	config := filepath.Join(m.Dir, "strake.toml")
	if err := os.WriteFile(config, fmt.Appendf(nil, "[s3]\nlisten = %q\n", m.Address+":"+rig.S3Port), 0o600); err != nil {
		return key, err
	}
	if err := m.Serve(ctx, nil, binary, "serve", "--data", m.Dir+"/data", "--config", config); err != nil {
		return key, err
	}
	err = rig.Until(ctx, func() (err error) { key, err = rig.StrakeKey(m); return err })
	return key, err
}

// run measures and prints; missed is whether the bar was.
func (o *options) run(ctx context.Context) (missed bool, err error) {
	if o.rounds < 1 || len(o.chosen()) == 0 {
		return false, errors.New("nothing to measure: see -help for -only and -rounds")
	}
	res := rig.Results{}
	for range o.rounds {
		for _, s := range o.systems() {
			if err := o.turn(ctx, s, res); err != nil {
				return false, fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return printTable(os.Stdout, res, o.systems(), o.chosen()), nil
}

// turn takes every measure once, on a new server.
func (o *options) turn(ctx context.Context, s system, res rig.Results) (err error) {
	m := &rig.Machine{Name: "n1", Address: "127.0.0.1"}
	if m.Dir, err = os.MkdirTemp(o.dir, "strake-objects"); err != nil {
		return err
	}
	defer func() {
		m.Kill()
		err = errors.Join(err, os.RemoveAll(m.Dir))
		syscall.Sync() // the next server must not pay for this one's writes
	}()
	key, err := s.start(ctx, s.binary, m)
	if err != nil {
		return err
	}
	b, err := rig.OpenBucket(ctx, key, m)
	if err != nil {
		return err
	}
	defer b.Close()
	// SeaweedFS answers one request before it can answer many. The objects have a size, and so keys, of their own.
	warmUp := newLoad(b, m, shape{1 << 10, 16, 1, false}, 0)
	if err := rig.Until(ctx, func() error { _, err := warmUp.repeat(ctx, (*load).put, within(200*time.Millisecond)); return err }); err != nil {
		return err
	}
	var l *load
	for _, r := range o.chosen() {
		if l == nil || l.shape != r.shape {
			if l = newLoad(b, m, r.shape, o.span); r.shape.compressible {
				if err := l.usePrograms(ctx); err != nil {
					return err
				}
			}
		}
		rate, err := l.measure(ctx, r)
		if err != nil {
			return fmt.Errorf("%s: %w", r.title, err)
		}
		res.Add(s.name, r.title, rate)
	}
	peak, err := m.PeakMemory()
	res.Add(s.name, peakMemory, peak)
	return err
}
