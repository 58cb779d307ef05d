package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Jobs starts, stops and describes background jobs.
type Jobs struct {
	node    *datadir.Node
	drives  *drives.Table
	volumes *volumes.Table
	upkeep  *upkeep.Upkeep
	tally   *redundancy.Tally
}

// jobUsage overrides upkeep's usage text where the command line takes names and paths.
var jobUsage = map[string]string{upkeep.JobRelayout: "VOLUME [PATH]"}

func (h *Jobs) listJobs(ctx context.Context, _ api.Empty) (api.Jobs, error) {
	out := api.Jobs{Jobs: []api.Job{}, Kinds: []api.JobKind{}, Rate: h.upkeep.Rate()}
	for _, k := range h.upkeep.Runner.Kinds() {
		usage, ok := jobUsage[k.Name]
		if !ok {
			usage = k.Usage
		}
		out.Kinds = append(out.Kinds, api.JobKind{Kind: k.Name, Usage: usage, Help: k.Help})
	}
	jobs, err := h.upkeep.Runner.Jobs(ctx)
	for _, j := range jobs {
		out.Jobs = append(out.Jobs, h.Describe(ctx, j))
	}
	return out, err
}

func (h *Jobs) showJob(ctx context.Context, req api.JobID) (api.Job, error) {
	return h.answerJob(ctx)(h.upkeep.Runner.Job(ctx, req.ID))
}

func (h *Jobs) pauseJob(ctx context.Context, req api.JobID) (api.Job, error) {
	return h.answerJob(ctx)(h.upkeep.Runner.Pause(ctx, req.ID))
}

func (h *Jobs) resumeJob(ctx context.Context, req api.JobID) (api.Job, error) {
	return h.answerJob(ctx)(h.upkeep.Runner.Resume(ctx, req.ID))
}

func (h *Jobs) cancelJob(ctx context.Context, req api.JobID) (api.Job, error) {
	return h.answerJob(ctx)(h.upkeep.Runner.Cancel(ctx, req.ID))
}

func (h *Jobs) answerJob(ctx context.Context) func(job.Job, error) (api.Job, error) {
	return func(j job.Job, err error) (api.Job, error) {
		if err != nil {
			return api.Job{}, err
		}
		return h.Describe(ctx, j), nil
	}
}

func (h *Jobs) startJob(ctx context.Context, req api.JobStart) (api.Job, error) {
	args, err := h.jobArgs(ctx, req.Kind, req.Args)
	if err != nil {
		return api.Job{}, err
	}
	return h.answerJob(ctx)(h.upkeep.Runner.Start(ctx, req.Kind, args, false))
}

// jobArgs converts names of drives, volumes and paths to the IDs that upkeep takes.
func (h *Jobs) jobArgs(ctx context.Context, kind string, args []string) ([]string, error) {
	args = append([]string(nil), args...)
	switch {
	case kind == upkeep.JobRelayout && (len(args) == 1 || len(args) == 2):
		path := "/"
		if len(args) == 2 {
			path = args[1]
		}
		p, err := find(ctx, h.volumes, api.PathReq{Volume: args[0], Path: path})
		if err != nil {
			return nil, err
		}
		return []string{strconv.FormatUint(uint64(p.v.ID), 10), strconv.FormatUint(uint64(p.attr.Ino), 10)}, nil
	case kind == upkeep.JobReencrypt && len(args) == 1:
		rec, err := h.volumes.Record(ctx, args[0])
		return []string{strconv.FormatUint(uint64(rec.ID), 10)}, err
	case kind == upkeep.JobReencrypt:
		return nil, fsapi.Errorf(fsapi.Invalid, "give a volume")
	case kind == upkeep.JobRelayout:
		return nil, fsapi.Errorf(fsapi.Invalid, "give a volume, and a path or none")
	}
	for _, i := range driveArgs(kind) {
		if i >= len(args) {
			break
		}
		id := h.drives.ByName(args[i])
		if id == 0 && isAutoScrub(kind, args) {
			break
		}
		if id == 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", args[i])
		}
		args[i] = id.String()
	}
	return args, nil
}

// isAutoScrub reports whether a job is a deep scrub that keeps to the download budget, unless a drive has that name.
func isAutoScrub(kind string, args []string) bool {
	return kind == upkeep.JobScrub && slices.Equal(args, []string{"deep", upkeep.ScrubAuto})
}

// driveArgs returns the positions of the drives among a job's arguments.
func driveArgs(kind string) []int {
	switch kind {
	case upkeep.JobRepair, upkeep.JobEvacuate, upkeep.JobVerify:
		return []int{0}
	case upkeep.JobReplace:
		return []int{0, 1}
	case upkeep.JobScrub:
		return []int{1}
	}
	return nil
}

// Describe converts a job for the API, with names and paths in place of IDs.
func (h *Jobs) Describe(ctx context.Context, j job.Job) api.Job {
	return api.Job{
		ID: j.ID, Kind: j.Kind, Args: h.jobText(ctx, j), State: j.State.String(), Done: j.Progress.Done, Total: j.Progress.Total,
		DoneBytes: j.Progress.DoneBytes, TotalBytes: j.Progress.TotalBytes, BytesPerSecond: j.Rate, Created: j.Created, Updated: j.Updated,
		Error: j.Err, Note: j.Note, Started: OptionalTime(j.Started), Ended: OptionalTime(j.Ended),
	}
}

// OptionalTime returns nil for the zero time, so that JSON omits it.
func OptionalTime(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// jobText returns a job's arguments with IDs replaced by names and paths, where these are known.
func (h *Jobs) jobText(ctx context.Context, j job.Job) []string {
	args := append([]string{}, j.Args...)
	for _, i := range driveArgs(j.Kind) {
		if i >= len(args) {
			break
		}
		if id, err := fsapi.ParseDriveID(args[i]); err == nil {
			if args[i] = "(removed)"; h.drives.Recorded(id) {
				args[i] = h.drives.Label(id)
			}
		}
	}
	if j.Kind != upkeep.JobRelayout && j.Kind != upkeep.JobReencrypt || len(args) != 2 {
		return args
	}
	vol, _ := strconv.ParseUint(args[0], 10, 32)
	v := h.volumes.ByID(fsapi.VolumeID(vol))
	if v == nil {
		return args
	}
	args[0] = v.Name()
	if j.Kind == upkeep.JobRelayout {
		ino, _ := strconv.ParseUint(args[1], 10, 64)
		args[1] = v.PathOf(ctx, fsapi.Ino(ino))
	}
	return args
}

func (h *Jobs) jobRate(_ context.Context, req api.JobRate) (api.JobRate, error) {
	err := h.upkeep.SetRate(req.Rate)
	return api.JobRate{Rate: h.upkeep.Rate()}, err
}

// relayoutsOf returns the unfinished relayouts of a path, its ancestors and its descendants, newest
// first.
func (h *Jobs) relayoutsOf(ctx context.Context, at resolvedPath) ([]api.Job, error) {
	jobs, err := h.upkeep.Runner.Jobs(ctx)
	if err != nil {
		return nil, err
	}
	vol := strconv.FormatUint(uint64(at.v.ID), 10)
	var of []api.Job
	for _, j := range jobs {
		if j.Kind == upkeep.JobRelayout && j.Args[0] == vol {
			of = append(of, h.Describe(ctx, j))
		}
	}
	return unfinished(of, at.path), nil
}

// unfinished filters a volume's relayouts, given newest first, to those that path waits for: the ones
// still running, and the ones that ended early and that no newer one covers.
func unfinished(relayouts []api.Job, path string) []api.Job {
	left := []api.Job{}
	var newer []string
	for _, j := range relayouts {
		at := j.Args[1]
		again := slices.ContainsFunc(newer, func(n string) bool { return isIn(at, n) })
		newer = append(newer, at)
		ended := j.State == job.Done.String() || j.Ended != nil && again
		if !ended && (isIn(path, at) || isIn(at, path)) {
			left = append(left, j)
		}
	}
	return left
}

// isIn reports whether path is dir or lies below it.
func isIn(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// Name returns a job's kind and arguments as 'strake job start' takes them.
func (h *Jobs) Name(j job.Job) string {
	args := h.jobText(context.Background(), j)
	if j.Kind == upkeep.JobReencrypt && len(args) == 2 {
		args = args[:1] // a new job takes the current key version
	}
	words := []string{j.Kind}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = append(words, "--")
	}
	for _, arg := range args {
		words = append(words, shell.QuoteInline(arg))
	}
	return strings.Join(words, " ")
}

// Failed returns the jobs whose last run failed, and whose work is still needed.
func (h *Jobs) Failed() (failed []job.Job, err error) {
	jobs, err := h.latest()
	return slices.DeleteFunc(jobs, func(j job.Job) bool { return j.State != job.Failed }), err
}

// StoppedRebuild returns a job that would rebuild missing copies, and is paused, or was cancelled although its drive
// still needs it. The job is zero if there is none.
func (h *Jobs) StoppedRebuild() (job.Job, error) {
	jobs, err := h.latest()
	for _, j := range jobs {
		cancelled := j.State == job.Cancelled && j.Kind != upkeep.JobRescue // a repair also does the work of a rescue
		if upkeep.IsRebuild(j) && (j.State == job.Paused || cancelled && h.stillMatters(j)) {
			return j, err
		}
	}
	return job.Job{}, err
}

// latest returns the newest job of each kind and arguments, except failed ones that no longer matter.
func (h *Jobs) latest() (last []job.Job, err error) {
	jobs, err := h.upkeep.Runner.Jobs(context.Background())
	seen := map[string]bool{}
	for _, j := range jobs { // the newest first
		what := fmt.Sprint(j.Kind, j.Args)
		if !seen[what] && (j.State != job.Failed || h.stillMatters(j)) {
			last = append(last, j)
		}
		seen[what] = true
	}
	return last, err
}

// stillMatters reports whether a failed or cancelled job's work is still needed: a drive that came back needs no
// repair.
func (h *Jobs) stillMatters(j job.Job) bool {
	if j.Kind == upkeep.JobRescue {
		at := h.drives.Places()
		return slices.ContainsFunc(slices.Collect(maps.Values(at)), func(p redundancy.DriveStatus) bool { return !p.Available })
	}
	if j.Kind == upkeep.JobReencrypt && len(j.Args) == 2 {
		return h.reencryptPending(j.Args[0], j.Args[1])
	}
	which := driveArgs(j.Kind)
	if len(which) == 0 || which[0] >= len(j.Args) {
		return true
	}
	id, err := fsapi.ParseDriveID(j.Args[which[0]])
	if err != nil {
		return true
	}
	rec, known := h.drives.Record(id)
	switch {
	case !known:
		return false
	case j.Kind == upkeep.JobRepair:
		return !h.drives.State(rec).Readable() && h.holds(id)
	case j.Kind == upkeep.JobReplace: // another disk may have taken its place since
		return h.drives.Successor(id).String() == j.Args[1]
	case j.Kind == upkeep.JobEvacuate:
		return h.drives.Wanted(rec).Leaving()
	}
	return true
}

// reencryptPending reports whether a volume still has data to re-encrypt for a key version. Once it has none,
// upkeep drops the old keys without a job, so no later job would clear the failure.
func (h *Jobs) reencryptPending(volume, version string) bool {
	vol, _ := strconv.ParseUint(volume, 10, 32) // both were checked when the job started
	to, _ := strconv.ParseUint(version, 10, 32)
	if h.volumes.ByID(fsapi.VolumeID(vol)) == nil {
		return false
	}
	c, err := h.upkeep.ReencryptProgress(context.Background(), fsapi.VolumeID(vol))
	return err != nil || uint64(c.To) < to || uint64(c.To) == to && c.Phase != upkeep.PhaseWaiting
}

// holds reports whether any data is on record on a drive. While that is unknown, it assumes so.
func (h *Jobs) holds(id fsapi.DriveID) bool {
	s, err := h.tally.Summary(context.Background())
	return err != nil || !s.Ready || s.Drives[id].Parts.Segments > 0
}
