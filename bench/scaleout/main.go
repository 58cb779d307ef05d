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
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

// options of a run, from the command line.
type options struct {
	strake, garage, minio string // binaries; a peer without one is left out
	only                  *regexp.Regexp
	mbit                  int // of each link, each way
	span                  time.Duration
	repairBytes           int64
	dir                   string
	keep                  bool
}

// The sizes of cluster that are compared.
const (
	few  = 3
	many = 6
)

// isolated is set in the environment of the process that has a network namespace of its own.
const isolated = "STRAKE_SCALEOUT_ISOLATED"

func main() {
	var o options
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.garage, "garage", "", "garage binary (default: Garage is not measured)")
	flag.StringVar(&o.minio, "minio", "", "minio binary (default: MinIO is not measured)")
	only := flag.String("only", "", "measure only what matches: s3 nfs nbd repair")
	flag.IntVar(&o.mbit, "mbit", 100, "Mbit/s of each node's link, each way")
	flag.DurationVar(&o.span, "time", 10*time.Second, "of each measure of throughput")
	repair := flag.Int64("repair", 384, "MiB that the cluster holds when it loses a node")
	flag.StringVar(&o.dir, "dir", "", "keep the nodes' data and logs in this directory (default: a temporary one)")
	flag.Parse()
	o.repairBytes, o.keep = *repair<<20, o.dir != ""

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	missed, err := false, error(nil)
	if o.only, err = regexp.Compile(*only); err == nil && os.Getenv(isolated) == "" {
		err = isolate(ctx, &o)
	} else if err == nil {
		missed, err = run(ctx, &o)
	}
	stop()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && os.Getenv(isolated) == "" {
		os.Exit(exit.ExitCode())
	}
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, "scaleout:", err)
		os.Exit(2)
	case missed:
		os.Exit(1)
	}
}

// isolate builds what is missing, and runs this program again in a network namespace of its own: neither the
// clients nor the servers can reach anything else.
func isolate(ctx context.Context, o *options) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	args := os.Args[1:]
	if o.strake == "" {
		dir, err := os.MkdirTemp("", "strake-scaleout")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		o.strake = filepath.Join(dir, "strake")
		if _, err := output(exec.CommandContext(ctx, "go", "build", "-o", o.strake, "github.com/strakefs/strake/cmd/strake")); err != nil {
			return err
		}
		args = append([]string{"-strake", o.strake}, args...)
	}
	cmd := exec.Command("/proc/self/exe", args...) // a signal from the terminal reaches it, too
	cmd.Env = append(os.Environ(), isolated+"=1", "AWS_EC2_METADATA_DISABLED=true")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	return cmd.Run()
}

// run measures and prints; missed is whether a bar was.
func run(ctx context.Context, o *options) (missed bool, err error) {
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
	return res.print(os.Stdout, o.linkRate()), nil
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
		{turn{"s3", strakeName, func(n *network) (figures, error) { return measureS3(n, startStrakeS3) }}, o.strake},
		{turn{"s3", garageName, func(n *network) (figures, error) { return measureS3(n, startGarage) }}, o.garage},
		{turn{"s3", minioName, func(n *network) (figures, error) { return measureS3(n, startMinIO) }}, o.minio},
		{turn{"nfs", strakeName, measureNFS}, o.strake},
		{turn{"nbd", strakeName, measureNBD}, o.strake},
		{turn{"repair", strakeName, measureRepair}, o.strake},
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
