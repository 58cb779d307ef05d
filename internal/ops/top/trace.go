package top

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/live"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// missedInterval is how often an idle trace reports the number of dropped events.
const missedInterval = time.Second

func traceFailed(err error) api.TraceEvent { return api.TraceEvent{End: true, Error: err.Error()} }

// trace sends calls until the reader leaves or the server stops.
func (w *Monitor) trace(ctx context.Context, req api.TraceReq, emit func(api.TraceEvent) error) error {
	f, err := w.filter(&req)
	if err != nil {
		return err
	}
	feed := live.NewFeed(w.o.Hub, f, w.describe)
	defer feed.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req.User = f.User
	further := w.traceGroups(ctx, req)
	if err := emit(api.TraceEvent{Began: true, Time: w.o.Clock.Now()}); err != nil {
		return err
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-further:
			if err := emit(e); err != nil {
				return err
			}
		case e := <-feed.Events():
			if req.SkipRelayed && e.Caller.Relayed {
				if e.Missed == 0 {
					continue
				}
				e = live.Event{Call: live.Call{Start: e.Start}, Missed: e.Missed}
			}
			if err := emit(traceEvent(&e)); err != nil {
				return err
			}
		case <-w.o.Clock.After(missedInterval):
			if n := feed.Missed(); n > 0 {
				if err := emit(api.TraceEvent{Time: w.o.Clock.Now(), Missed: n}); err != nil {
					return err
				}
			}
		}
	}
}

// filter validates a request, and converts it.
func (w *Monitor) filter(req *api.TraceReq) (f live.Filter, err error) {
	f = live.Filter{
		Ops: list(req.Operations), Path: req.Path, Volume: req.Volume, User: w.o.FindUser(req.User), Client: req.Client,
		Door: req.Door, Drive: req.Drive, Slower: time.Duration(req.MinDurationNanos), Failed: req.OnlyErrors,
	}
	layers := []live.Layer{live.File, live.Drive, live.Bucket}
	for _, name := range list(req.Layers) {
		i := slices.IndexFunc(layers, func(l live.Layer) bool { return l.String() == name })
		if i < 0 {
			return f, fsapi.Errorf(fsapi.Invalid, "layer %q is not file, drive or bucket", name)
		}
		f.Layers = append(f.Layers, layers[i])
	}
	known := operations()
	for _, name := range f.Ops {
		if !slices.Contains(known, name) {
			return f, fsapi.Errorf(fsapi.Invalid, "there is no operation %q: there are %s", name, strings.Join(known, ", "))
		}
	}
	if f.Volume != "" && w.o.Routes.Named(f.Volume) == nil {
		if _, err := w.o.Volumes.Get(f.Volume); err != nil {
			return f, err
		}
	}
	if f.Drive != "" && w.o.Drives.ByName(f.Drive) == 0 {
		return f, fsapi.Errorf(fsapi.NotExist, "there is no drive %q (strake drive list shows them)", f.Drive)
	}
	return f, f.Check()
}

// operations returns the operations of all layers.
func operations() []string {
	all := slices.Concat(trace.Operations(), provider.Ops())
	for _, op := range watch.Ops() {
		all = append(all, op.String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func list(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

// describe implements live.Describe.
func (w *Monitor) describe(ctx context.Context, c *live.Call, e *live.Event) {
	if c.Layer != live.File {
		return
	}
	e.Volume, e.Program = w.volumeName(c.FS), w.programs.name(c.Caller.Pid)
	audit.Note(ctx, func(a *audit.Event) { e.User = a.User })
}

func traceEvent(e *live.Event) api.TraceEvent {
	x := api.TraceEvent{
		Time: e.Start, Took: e.Took, Layer: e.Layer.String(), Operation: e.Op, Volume: e.Volume,
		Path: e.Path, RawPath: api.RawIfNotUTF8(e.Path), To: e.To, RawTo: api.RawIfNotUTF8(e.To),
		Door: e.Caller.Door, Address: e.Caller.Address, User: e.User, Program: e.Program,
		Drive: e.Place, Blob: e.Key, Offset: e.Off, Bytes: e.Read + e.Written, Error: e.Error, Failed: e.Bad, Missed: e.Missed,
	}
	if e.Layer == live.File {
		x.Ino = e.Ino.Serial()
	}
	if e.Caller.HasUid {
		x.Uid = &e.Caller.Uid
	}
	return x
}
