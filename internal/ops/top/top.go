package top

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/live"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Endpoints returns the REST routes for activity and trace.
func (w *Monitor) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.Activity, rest.RoleRead, w.activity),
		rest.Stream(apiv1.Trace, rest.RoleAdmin, traceFailed, w.trace),
	}
}

// Options are the sources that a Monitor reads.
type Options struct {
	Hub         *live.Hub
	Meta        *meta.Store
	Blob        *blob.Store
	Drives      *drives.Table
	Volumes     *volumes.Table
	Budget      *local.Budget
	Jobs        func(context.Context) ([]job.Job, error)
	DescribeJob func(context.Context, job.Job) api.Job
	FindUser    func(typed string) string // as iam.Table.Find
	Routes      *route.Table
	AdoptJob    func(j api.Job, group uint32) api.Job // as admin.AllGroups.AdoptJob
	Clock       clock.Clock
}

// pathTimeout bounds the lookup of the busiest files' paths.
const pathTimeout = 2 * time.Second

// Bounds of an answer.
const (
	defaultSeconds = 5
	maxClients     = 100
	maxFiles       = 50
)

// Monitor answers requests about current activity. Safe for concurrent use.
type Monitor struct {
	o        Options
	programs *programs
	calls    *live.Recorder
	direct   *live.Recorder // for api.ActivityReq.SkipRelayed

	mu      sync.Mutex
	samples []sample // of the permanent counters, oldest first; guarded by mu
}

// New returns a Monitor. It records nothing until the first request.
func New(o Options) *Monitor {
	p := newPrograms(o.Clock)
	w := &Monitor{o: o, programs: p, calls: live.NewRecorder(o.Hub, o.Clock, p.name), direct: live.NewRecorder(o.Hub, o.Clock, p.name)}
	w.direct.SkipRelayed = true
	return w
}

func (w *Monitor) activity(ctx context.Context, req api.ActivityReq) (api.Activity, error) {
	maxSeconds := int(live.MaxWindow / time.Second)
	req.Seconds = cmp.Or(req.Seconds, defaultSeconds)
	if req.Seconds < 1 || req.Seconds > maxSeconds {
		return api.Activity{}, fsapi.Errorf(fsapi.Invalid, "seconds=%d: want 1 to %d", req.Seconds, maxSeconds)
	}
	calls := w.calls
	if req.SkipRelayed {
		calls = w.direct
	}
	addGroups := w.askGroups(ctx, req.Seconds)
	since := calls.Listen()
	w.sample(since)
	if early := time.Second - w.o.Clock.Now().Sub(since); early > 0 {
		if err := clock.Sleep(ctx, w.o.Clock, early); err != nil {
			return api.Activity{}, err
		}
		w.sample(since)
	}
	last := time.Duration(req.Seconds) * time.Second
	a := api.Activity{Operations: []api.OperationRate{}, Doors: []api.DoorRate{}, Clients: []api.ClientRate{}, Files: []api.FileRate{}, Jobs: []api.Job{}}
	w.addCalls(ctx, &a, calls.Last(last))
	w.addCounters(&a, last)
	a.Write.DirtyBytes = w.o.Budget.Used()
	var err error
	if a.Write.JournalBytes, err = w.o.Meta.JournalBytes(ctx); err != nil {
		return a, err
	}
	jobs, err := w.o.Jobs(ctx)
	for _, j := range jobs {
		if !j.State.Ended() {
			a.Jobs = append(a.Jobs, w.o.DescribeJob(ctx, j))
		}
	}
	addGroups(&a)
	rank(&a)
	return a, err
}

// addCalls fills in the rates of clients' calls.
func (w *Monitor) addCalls(ctx context.Context, a *api.Activity, in *live.Window) {
	a.From, a.To = in.From, in.To
	took := in.To.Sub(in.From)
	a.Total, a.Unlisted = spreadRate(&in.All, took), rate(&in.Others, took)
	for name, s := range in.Ops {
		a.Operations = append(a.Operations, api.OperationRate{Operation: name, Rate: spreadRate(s, took)})
	}
	for name, s := range in.Doors {
		a.Doors = append(a.Doors, api.DoorRate{Door: name, Rate: spreadRate(s, took)})
	}
	for c, s := range in.Clients {
		x := api.ClientRate{Door: c.Door, Address: c.Address, Program: c.Program, Rate: rate(s, took)}
		if c.Known {
			x.Uid = &c.Uid
		}
		a.Clients = append(a.Clients, x)
	}
	w.addFiles(ctx, a, in.Files, took)
}

// rank sorts the lists of calls, and cuts them to their bounds.
func rank(a *api.Activity) {
	slices.SortFunc(a.Operations, func(x, y api.OperationRate) int {
		return cmp.Or(busier(&x.Rate, &y.Rate), strings.Compare(x.Operation, y.Operation))
	})
	slices.SortFunc(a.Doors, func(x, y api.DoorRate) int {
		return cmp.Or(busier(&x.Rate, &y.Rate), strings.Compare(x.Door, y.Door))
	})
	slices.SortFunc(a.Clients, func(x, y api.ClientRate) int {
		return cmp.Or(busier(&x.Rate, &y.Rate), strings.Compare(x.Door+x.Address+x.Program, y.Door+y.Address+y.Program))
	})
	if len(a.Clients) > maxClients {
		for _, c := range a.Clients[maxClients:] {
			addRate(&a.Unlisted, &c.Rate)
		}
		a.Clients = a.Clients[:maxClients]
	}
	slices.SortStableFunc(a.Files, func(x, y api.FileRate) int { return busier(&x.Rate, &y.Rate) })
	a.Files = a.Files[:min(len(a.Files), maxFiles)]
}

// addFiles fills in the busiest files. Only their paths are looked up.
func (w *Monitor) addFiles(ctx context.Context, a *api.Activity, files map[live.Inode]*live.Sum, took time.Duration) {
	type file struct {
		live.Inode
		*live.Sum
	}
	var all []file
	for in, s := range files {
		all = append(all, file{in, s})
	}
	slices.SortFunc(all, func(x, y file) int {
		return cmp.Or(cmp.Compare(y.Calls, x.Calls), cmp.Compare(y.Read+y.Written, x.Read+x.Written), cmp.Compare(x.Ino, y.Ino))
	})
	ctx, cancel := context.WithTimeout(ctx, pathTimeout) // the volume's metadata group may be unreachable
	defer cancel()
	for _, f := range all[:min(len(all), maxFiles)] {
		a.Files = append(a.Files, api.FileRate{Volume: w.volumeName(f.FS), Path: live.Path(ctx, f.FS, f.Ino), Ino: f.Ino.Serial(), Rate: rate(f.Sum, took)})
	}
}

// volumeName is the name of the volume that an FS serves; "" where it was deleted.
func (w *Monitor) volumeName(fs vfs.FS) string {
	for _, v := range w.o.Volumes.All() {
		if vfs.FS(v.Local) == fs {
			return v.Name()
		}
	}
	return w.o.Routes.Serving(fs)
}

// busier orders rates, the busiest first.
func busier(x, y *api.Rate) int {
	return cmp.Or(cmp.Compare(y.Calls, x.Calls), cmp.Compare(y.Read+y.Written, x.Read+x.Written))
}

func rate(s *live.Sum, took time.Duration) api.Rate {
	each := func(n int64) float64 { return perSecond(n, took) }
	return api.Rate{Calls: each(s.Calls), Errors: each(s.Errors), Read: each(s.Read), Written: each(s.Written), Latency: s.Mean()}
}

func spreadRate(s *live.Histogram, took time.Duration) api.Rate {
	r := rate(&s.Sum, took)
	r.P99 = s.Quantile(0.99)
	return r
}

func perSecond(n int64, took time.Duration) float64 {
	if took <= 0 {
		return 0
	}
	return float64(n) / took.Seconds()
}
