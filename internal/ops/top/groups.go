package top

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// groupTimeout is how long activity, and the start of a trace, wait for a further metadata group.
const groupTimeout = 4 * time.Second

// askGroups fetches the activity of the other metadata groups in the background, since each may first record for
// a second. add waits for the replies and merges them into its argument.
func (w *Monitor) askGroups(ctx context.Context, seconds int) (add func(*api.Activity)) {
	ask := sync.OnceValues(func() ([]route.Answer[api.Activity], string) {
		ctx, cancel := context.WithTimeout(ctx, groupTimeout)
		defer cancel()
		return route.Gather(ctx, w.o.Routes, apiv1.Activity, api.ActivityReq{Seconds: seconds, SkipRelayed: true})
	})
	go ask()
	return func(a *api.Activity) {
		answers, missing := ask()
		a.GroupErrors = missing
		names := w.o.Routes.Names()
		for _, g := range answers {
			for i, f := range g.Value.Files {
				g.Value.Files[i].Volume = cmp.Or(names[route.RemoteName{Group: g.Group, Name: f.Volume}], f.Volume)
			}
			for _, j := range g.Value.Jobs {
				a.Jobs = append(a.Jobs, w.o.AdoptJob(j, g.Group))
			}
			addActivity(a, &g.Value)
		}
	}
}

// addActivity adds the rates of another metadata group, g, to a.
func addActivity(a, g *api.Activity) {
	addRate(&a.Total, &g.Total)
	addRate(&a.Unlisted, &g.Unlisted)
	addRows(&a.Operations, g.Operations, func(r *api.OperationRate) (any, *api.Rate) { return r.Operation, &r.Rate })
	addRows(&a.Doors, g.Doors, func(r *api.DoorRate) (any, *api.Rate) { return r.Door, &r.Rate })
	addRows(&a.Clients, g.Clients, func(r *api.ClientRate) (any, *api.Rate) { return []any{r.Door, r.Address, r.Uid, r.Program}, &r.Rate })
	addRows(&a.Files, g.Files, func(r *api.FileRate) (any, *api.Rate) { return []any{r.Volume, r.Ino}, &r.Rate })
	addRows(&a.Drives, g.Drives, func(r *api.DriveRate) (any, *api.Rate) { return r.Drive, &r.Rate })
	for _, o := range g.Buckets {
		i := slices.IndexFunc(a.Buckets, func(b api.BucketRate) bool { return b.Drive == o.Drive })
		if i < 0 {
			a.Buckets = append(a.Buckets, o)
			continue
		}
		b := &a.Buckets[i]
		b.Puts, b.Gets, b.Heads, b.Lists = b.Puts+o.Puts, b.Gets+o.Gets, b.Heads+o.Heads, b.Lists+o.Lists
		b.Deletes, b.Retries, b.Sent, b.Read = b.Deletes+o.Deletes, b.Retries+o.Retries, b.Sent+o.Sent, b.Read+o.Read
	}
	a.Cache = api.CacheRate{Bytes: a.Cache.Bytes + g.Cache.Bytes, Hits: a.Cache.Hits + g.Cache.Hits, Misses: a.Cache.Misses + g.Cache.Misses}
	a.Write.DirtyBytes, a.Write.JournalBytes = a.Write.DirtyBytes+g.Write.DirtyBytes, a.Write.JournalBytes+g.Write.JournalBytes
}

// addRows adds each row of more to the row with an equal key, or appends it.
func addRows[T any](rows *[]T, more []T, split func(*T) (key any, r *api.Rate)) {
	for _, row := range more {
		key, r := split(&row)
		if i := slices.IndexFunc(*rows, func(o T) bool { k, _ := split(&o); return reflect.DeepEqual(k, key) }); i >= 0 {
			_, sum := split(&(*rows)[i])
			addRate(sum, r)
		} else {
			*rows = append(*rows, row)
		}
	}
}

// addRate adds o to r. The percentile becomes an upper bound.
func addRate(r, o *api.Rate) {
	if o.Calls > 0 {
		r.Latency = time.Duration((float64(r.Latency)*r.Calls + float64(o.Latency)*o.Calls) / (r.Calls + o.Calls))
	}
	r.Calls, r.Errors, r.Read, r.Written, r.P99 = r.Calls+o.Calls, r.Errors+o.Errors, r.Read+o.Read, r.Written+o.Written, max(r.P99, o.P99)
}

// traceGroups follows the traces of the further groups until ctx ends. It returns when they have begun, or after groupTimeout.
func (w *Monitor) traceGroups(ctx context.Context, req api.TraceReq) <-chan api.TraceEvent {
	events, started := make(chan api.TraceEvent, 1), make(chan struct{})
	go func() { // a trace must work while the metadata, which lists the groups, hangs or is damaged
		defer close(started)
		groups, err := w.o.Routes.Numbers(ctx)
		if rt := w.o.Routes.Named(req.Volume); rt != nil {
			rec := rt.Record()
			groups, req.Volume = []uint32{rec.Group}, rec.There
		} else if req.Volume != "" {
			return
		} else if err != nil {
			events <- api.TraceEvent{Time: w.o.Clock.Now(), GroupErrors: problem.OneLine(err)}
		}
		req.SkipRelayed = true
		var starting sync.WaitGroup
		for _, group := range groups {
			starting.Add(1)
			go w.traceGroup(ctx, group, req, sync.OnceFunc(starting.Done), events)
		}
		starting.Wait()
	}()
	select {
	case <-started:
	case <-time.After(groupTimeout):
	}
	return events
}

// traceGroup follows a group through changes of its leader, and reports each gap once.
func (w *Monitor) traceGroup(ctx context.Context, group uint32, req api.TraceReq, began func(), events chan<- api.TraceEvent) {
	send := func(e api.TraceEvent) {
		select {
		case events <- e:
		case <-ctx.Done():
		}
	}
	defer began()
	names := map[string]string{}
	for reported := false; ctx.Err() == nil; _ = clock.Sleep(ctx, w.o.Clock, time.Second) {
		err := client.Stream(ctx, w.o.Routes.Client(group), apiv1.Trace, req, func(e api.TraceEvent) error {
			began()
			if _, known := names[e.Volume]; !known {
				names[e.Volume] = cmp.Or(w.o.Routes.Names()[route.RemoteName{Group: group, Name: e.Volume}], e.Volume)
			}
			e.Volume = names[e.Volume]
			reported = false
			if !e.Began && !e.End {
				send(e)
			}
			return nil
		})
		began()
		if !reported && ctx.Err() == nil && !errors.Is(err, fsapi.NotExist) { // the group may lack the drive in the filter
			send(api.TraceEvent{Time: w.o.Clock.Now(), GroupErrors: problem.OneLine(route.InGroup(group, cmp.Or(err, errors.New("its leader has changed"))))})
		}
		reported = true
	}
}
