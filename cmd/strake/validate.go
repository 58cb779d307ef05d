package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/strakefs/strake/internal/client/validate"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type validateCmd struct {
	Dir     string        `arg:"" type:"path" help:"Directory on the mount. The test uses only its subdirectory strake-validate."`
	For     time.Duration `help:"For how long, such as 1h." default:"1m"`
	Resume  bool          `help:"Only check the files of an earlier run that was interrupted or crashed. Without this flag that is done first."`
	Size    sizeFlag      `help:"Maximum bytes that the files have together." default:"256M"`
	Rate    rateFlag      `help:"Maximum bytes written and read each second, such as 20MB/s (default: as fast as it goes)."`
	Workers int           `help:"Number of concurrent workers, each with its own files." default:"4"`
	Seed    uint64        `help:"Seed from an earlier report, to write the same data again." placeholder:"N"`
	Keep    bool          `help:"Keep the files. Where something is wrong they are kept anyway."`
}

// Help is shown below the flags.
func (*validateCmd) Help() string {
	return `It works with every mount: Strake's, NFS, SMB, a local disk. It ends with 3 if it found faults.

Examples:

    strake validate /mnt/strake
    strake validate /mnt/nas --for 8h --size 10GB --rate 20MB/s
    strake validate --resume /mnt/nas`
}

func (c *validateCmd) Run(g *globals) error {
	if c.For <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "--for %v: want a time above 0", c.For)
	}
	bar := newProgress(g)
	o := validate.Options{
		Dir: c.Dir, For: c.For, Size: int64(c.Size), Rate: int64(c.Rate), Workers: c.Workers, Seed: c.Seed, Keep: c.Keep,
		OnFault: func(f validate.Fault) {
			if !g.JSON {
				bar.clear()
				fmt.Fprintln(g.out.w, "fault:", f)
			}
		},
	}
	if c.Resume {
		o.For = 0
	}
	r, err := validate.Run(g.ctx, o, func(r validate.Report) {
		bar.show(fmt.Sprintf("%s written, %s read, %s; time", size(r.Written), size(r.Read), number(r.Found, "fault")),
			int64(r.Took), int64(o.For), func(n int64) string {
				return time.Duration(n).Round(time.Second).String()
			})
	})
	bar.clear()
	if r.Dir != "" {
		err = errors.Join(g.out.value(r, func(w io.Writer) { printValidated(w, &r) }), err)
	}
	if r.Found > 0 {
		if err != nil {
			fmt.Fprintln(onTerminal(os.Stderr), "strake:", err)
		}
		return errProblems
	}
	return err
}

func printValidated(w io.Writer, r *validate.Report) {
	if r.Resumed > 0 {
		fmt.Fprintf(w, "checked %s that an earlier run had left\n", number(r.Resumed, "file"))
	}
	if r.Files > 0 {
		fmt.Fprintf(w, "%s: %s in %s, %s made durable, read back %d times\n",
			r.Took.Round(time.Second), number(r.Steps, "change"), number(r.Files, "file"), number(r.Syncs, "time"), r.Checks)
		fmt.Fprintf(w, "written %s, read %s (seed %d)\n", size(r.Written), size(r.Read), r.Seed)
	}
	if listed := int64(len(r.Faults)); listed < r.Found {
		fmt.Fprintf(w, "and %s more\n", number(r.Found-listed, "fault"))
	}
	for _, k := range r.Kept {
		fmt.Fprintf(w, "the files are in %s\n", k)
	}
	if r.Found > 0 {
		fmt.Fprintf(w, "%s found\n", number(r.Found, "fault"))
		return
	}
	if r.Checks > 0 {
		fmt.Fprintln(w, "everything is as it was written")
	}
}
