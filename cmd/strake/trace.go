package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/topscreen"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type traceCmd struct {
	inGroup
	Path   string        `arg:"" optional:"" in:"volume,pattern" help:"Only this file, or this directory with all in it, or what matches a pattern such as '*.db' or '/photos/*/*.jpg' (default: everything, requests to drives and buckets too)."`
	Op     []string      `help:"Only these operations: read, write, lookup, fsync, … (for drives and buckets: commit, get, put, …)." placeholder:"NAME"`
	Layer  []string      `help:"Only these layers: file, drive, bucket." placeholder:"NAME"`
	Volume string        `help:"Only this volume." short:"V"`
	User   string        `help:"Only calls of this user: a uid or a user name."`
	Client string        `help:"Only calls of this client: an address, or a program on the server's machine."`
	Door   string        `help:"Only calls through this protocol: fuse, nfs, 9p, nbd, s3, webdav, rest."`
	Drive  string        `help:"Only calls of this drive, and requests to its bucket."`
	Slower time.Duration `help:"Only calls that took at least this long, such as 10ms."`
	Errors bool          `help:"Only calls that failed. A lookup of a missing name does not count."`
	Count  int           `help:"End after this many calls." short:"n"`
	For    time.Duration `help:"End after this time, such as 10s."`
}

// Help is shown below the flags.
func (*traceCmd) Help() string {
	return `Ctrl-C ends it. A summary comes at the end.

Examples:

    strake trace /photos
    strake trace '*.db' --op write,fsync --slower 10ms
    strake trace --layer bucket --for 1m
    strake trace --errors --json`
}

func (c *traceCmd) Run(g *globals) error {
	if c.Count < 0 || c.For < 0 {
		return fsapi.Errorf(fsapi.Invalid, "--count and --for must not be negative; without them the trace runs until Ctrl-C")
	}
	req := api.TraceReq{
		Layers: strings.Join(c.Layer, ","), Operations: strings.Join(c.Op, ","), Path: c.Path, Volume: c.Volume,
		User: c.User, Client: c.Client, Door: c.Door, Drive: c.Drive, MinDurationNanos: int64(c.Slower), OnlyErrors: c.Errors,
	}
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	t := &tracePrinter{g: g, maxCalls: c.Count, ops: map[string]*traceSum{}}
	if c.For > 0 {
		// Start the timer when the trace starts, however long the server takes to reply.
		t.onStart = func() { time.AfterFunc(c.For, cancel) }
	}
	err := client.Stream(ctx, g.client(), apiv1.Trace, req, t.event)
	switch {
	case errors.Is(err, errCountReached) || ctx.Err() != nil && t.start != (time.Time{}):
		err = nil
	case err == nil:
		err = fsapi.Errorf(fsapi.Closed, "the server has ended the trace")
	}
	if t.start.IsZero() {
		return err
	}
	return errors.Join(t.summary(), err)
}

// errCountReached ends the stream after --count calls.
var errCountReached = errors.New("enough")

// traceSum holds the totals of one operation.
type traceSum struct {
	Layer     string        `json:"layer"`
	Operation string        `json:"operation"`
	Calls     int64         `json:"calls"`
	Errors    int64         `json:"errors"`
	Bytes     int64         `json:"bytes"`
	Took      time.Duration `json:"took_ns"` // summed over all calls
	Slowest   time.Duration `json:"slowest_ns"`
}

// tracePrinter prints trace events, and accumulates the summary.
type tracePrinter struct {
	g        *globals
	maxCalls int // 0: no limit
	onStart  func()
	start    time.Time
	calls    int
	missed   int64
	ops      map[string]*traceSum
}

func (t *tracePrinter) event(e api.TraceEvent) error {
	switch {
	case e.Began && !t.start.IsZero(): // the stream has restarted on a new leader
		return nil
	case e.Began:
		if t.start = time.Now(); t.onStart != nil {
			t.onStart()
		}
		return nil
	case e.End:
		return fsapi.Errorf(fsapi.IO, "the trace broke off: %s", e.Error)
	}
	t.missed += e.Missed
	noteMissingGroups(e.GroupErrors)
	if t.g.JSON {
		if err := json.NewEncoder(t.g.out.w).Encode(e); err != nil {
			return err
		}
	} else if err := t.print(&e); err != nil {
		return err
	}
	if e.Operation == "" {
		return nil
	}
	s := t.ops[e.Layer+e.Operation]
	if s == nil {
		s = &traceSum{Layer: e.Layer, Operation: e.Operation}
		t.ops[e.Layer+e.Operation] = s
	}
	s.Calls++
	s.Bytes += e.Bytes
	s.Took += e.Took
	s.Slowest = max(s.Slowest, e.Took)
	if e.Failed {
		s.Errors++
	}
	if t.calls++; t.calls == t.maxCalls {
		return errCountReached
	}
	return nil
}

func (t *tracePrinter) print(e *api.TraceEvent) error {
	if e.Missed > 0 {
		fmt.Fprintf(t.g.out.w, "… %s missed here: they came faster than they could be shown\n", number(e.Missed, "call"))
	}
	if e.Operation == "" {
		return nil
	}
	_, err := fmt.Fprintf(t.g.out.w, "%s %8s %-10s %s\n",
		e.Time.Local().Format("15:04:05.000000"), topscreen.Duration(e.Took), e.Operation, strings.Join(traceParts(e), "  "))
	return err
}

// traceParts returns the fields that follow the operation on a line. Names are escaped, so an event stays one line.
func traceParts(e *api.TraceEvent) (parts []string) {
	switch {
	case e.Layer != "file":
		parts = append(parts, e.Layer+" "+printable(e.Drive)+" "+printable(e.Blob))
	case e.Path == "" && e.Ino == 0:
		parts = append(parts, printable(e.Volume))
	case e.Path == "":
		parts = append(parts, fmt.Sprintf("%s: inode %d, deleted", printable(e.Volume), e.Ino))
	default:
		where := printable(e.Volume) + ":" + printable(api.TextOrRaw(e.Path, e.RawPath))
		if e.To != "" {
			where += " -> " + printable(api.TextOrRaw(e.To, e.RawTo))
		}
		parts = append(parts, where)
	}
	if e.Bytes > 0 {
		moved := size(e.Bytes)
		if e.Offset > 0 {
			moved += fmt.Sprintf(" at %d", e.Offset)
		}
		parts = append(parts, moved)
	}
	if who := topscreen.ClientText(e.Door, e.Address, e.Uid, e.User, e.Program); who != "" {
		parts = append(parts, "by "+who)
	}
	if e.Error != "" {
		parts = append(parts, "= "+inert.Line(e.Error))
	}
	return parts
}

func (t *tracePrinter) summary() error {
	all := slices.SortedFunc(maps.Values(t.ops), func(a, b *traceSum) int {
		return cmp.Or(cmp.Compare(b.Calls, a.Calls), strings.Compare(a.Layer+a.Operation, b.Layer+b.Operation))
	})
	took := time.Since(t.start)
	if t.g.JSON {
		return json.NewEncoder(t.g.out.w).Encode(map[string]any{
			"summary": map[string]any{
				"seconds": took.Seconds(), "calls": t.calls, "missed": t.missed, "operations": append([]*traceSum{}, all...),
			},
		})
	}
	w := t.g.out.w
	_, err := fmt.Fprintf(w, "\n%s in %s", number(int64(t.calls), "call"), topscreen.Duration(took))
	if t.missed > 0 {
		fmt.Fprintf(w, ", and %d missed", t.missed)
	}
	fmt.Fprintln(w)
	if len(all) > 0 {
		traceTable(w, all)
	}
	return err
}

func traceTable(w io.Writer, all []*traceSum) {
	var t [][]any
	for _, s := range all {
		t = append(t, []any{
			s.Layer, s.Operation, s.Calls, s.Errors, size(s.Bytes), topscreen.Duration(s.Took / time.Duration(s.Calls)),
			topscreen.Duration(s.Slowest),
		})
	}
	rows(w, []any{"LAYER", "OPERATION", "CALLS", "ERRORS", "BYTES", "MEAN", "SLOWEST"}, t)
}
