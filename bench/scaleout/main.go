// Command scaleout measures what a cluster gains from more nodes. Each node is a network namespace behind a
// slow link, so that the design is the limit and not this machine's processors. See ../README.md.
//
// It owns: the network, the measures and their bars. It must not know Strake or its peers but by their command
// lines and protocols.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// options of a run, from the command line.
type options struct {
	strake, garage, minio string // binaries; a peer without one is left out
	only                  *regexp.Regexp
	mbit                  int // of each link, each way
	span                  time.Duration
	objectBytes           int // by S3
	repairBytes           int64
	dir                   string
	keep                  bool
}

// The sizes of cluster that are compared.
const (
	few  = 3
	many = 6
)

func main() {
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.garage, "garage", "", "garage binary (default: Garage is not measured)")
	flag.StringVar(&o.minio, "minio", "", "minio binary (default: MinIO is not measured)")
	flag.Func("only", "measure only what matches: s3 nfs nbd repair groups idle cpu", func(text string) (err error) {
		o.only, err = regexp.Compile(text)
		return err
	})
	flag.IntVar(&o.mbit, "mbit", 100, "Mbit/s of each node's link, each way")
	flag.DurationVar(&o.span, "time", 10*time.Second, "of each measure of throughput or CPU time")
	flag.IntVar(&o.objectBytes, "size", 1<<20, "bytes of an object in the measure s3")
	repair := flag.Int64("repair", 384, "MiB that the cluster holds when it loses a node")
	flag.StringVar(&o.dir, "dir", "", "keep the nodes' data and logs in this directory (default: a temporary one)")
	flag.Parse()
	o.repairBytes, o.keep = *repair<<20, o.dir != ""
	os.Exit(rig.Main("scaleout", o.strake, o.run))
}

// run measures and prints; missed is whether a bar was.
func (o *options) run(ctx context.Context) (missed bool, err error) {
	if !o.keep {
		if o.dir, err = os.MkdirTemp("", "strake-scaleout"); err != nil {
			return false, err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	}
	if err := makeSwitch(ctx); err != nil {
		return false, err
	}
	res := results{}
	for _, nodes := range []int{few, many} {
		for _, t := range o.turns() {
			if err := t.take(ctx, o, nodes, res); err != nil {
				return false, fmt.Errorf("%s, %d nodes: %w", t.name, nodes, err)
			}
		}
	}
	missed = len(res) > 0 && res.print(os.Stdout, o.linkRate())
	if o.only.MatchString("groups") {
		if err := o.measureGroups(ctx, os.Stdout); err != nil {
			return missed, err
		}
	}
	if o.only.MatchString("idle") {
		costly, err := o.measureIdle(ctx, os.Stdout)
		if missed = missed || costly; err != nil {
			return missed, fmt.Errorf("idle: %w", err)
		}
	}
	if !o.only.MatchString("cpu") {
		return missed, nil
	}
	costly, err := o.measureCPU(ctx, os.Stdout)
	return missed || costly, err
}

// linkRate is what TCP carries over a link each way, in MiB/s: 1,448 bytes of each Ethernet frame of 1,514.
func (o *options) linkRate() float64 { return float64(o.mbit) * 1e6 / 8 * 1448 / 1514 / (1 << 20) }

// turn is what is measured on one new cluster.
type turn struct {
	name    string
	system  string
	measure func(*network) (figures, error)
}

// figures are the results of a turn, by measure.
type figures map[string]float64

func (o *options) turns() (list []turn) {
	for _, t := range []struct {
		turn
		binary string
	}{
		{turn{"s3", rig.Strake, func(n *network) (figures, error) { return measureS3(n, startStrakeS3) }}, o.strake},
		{turn{"s3", rig.Garage, func(n *network) (figures, error) { return measureS3(n, startGarage) }}, o.garage},
		{turn{"s3", rig.MinIO, func(n *network) (figures, error) { return measureS3(n, startMinIO) }}, o.minio},
		{turn{"nfs", rig.Strake, measureNFS}, o.strake},
		{turn{"nbd", rig.Strake, measureNBD}, o.strake},
		{turn{"repair", rig.Strake, measureRepair}, o.strake},
	} {
		if t.binary != "" && o.only.MatchString(t.name) {
			list = append(list, t.turn)
		}
	}
	return list
}

func (t turn) take(ctx context.Context, o *options, nodes int, res results) (err error) {
	n := &network{ctx: ctx, o: o, dir: filepath.Join(o.dir, fmt.Sprintf("%s-%s-%d", t.system, t.name, nodes))}
	defer func() { err = errors.Join(err, n.close()) }()
	if err := n.add(nodes); err != nil {
		return err
	}
	got, err := t.measure(n)
	for measure, v := range got {
		res[key{t.system, measure, nodes}] = v
	}
	return err
}
