package extract

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/recovery"
)

// Request holds the arguments of Run. Without To and List, Run reports the volumes only.
type Request struct {
	Source   recovery.SourceRequest // Run sets its Scratch, Say and Progress
	TempDir  string                 // for the copy of the metadata; "": $TMPDIR, else /var/tmp, else /tmp
	Volume   string                 // "": all, each in a directory of its name
	Snapshot string                 // "": the volumes themselves
	Paths    []string               // from the root of a volume; none: everything
	Versions bool                   // include the noncurrent versions of S3 objects

	List        bool
	To          string // directory to copy into
	Overwrite   bool   // replace files that differ
	Verify      bool   // compare existing files by content, even if size and time match
	KeepDamaged bool   // save the readable parts of a damaged file, with DamagedSuffix
}

// DamagedSuffix ends the name of a file in which unreadable ranges are zeros.
const DamagedSuffix = ".strake-damaged"

// Event is one line of 'strake extract --json'.
type Event struct {
	Note string     `json:"note,omitempty"`
	AsOf *time.Time `json:"as_of,omitempty"` // the last change in the metadata of Group
	// Group is the metadata group that AsOf is about.
	Group uint32 `json:"group,omitempty"`

	// Phase is that of a progress report. Done and Total are bytes; Total is 0 if unknown.
	Phase string `json:"phase,omitempty"`
	Done  int64  `json:"done,omitempty"`
	Total int64  `json:"total,omitempty"`

	Volume   string    `json:"volume,omitempty"` // that the following fields are about
	Contents *Contents `json:"contents,omitempty"`
	File     *api.Meta `json:"file,omitempty"`
	Problem  *Finding  `json:"problem,omitempty"` // something was left out
	Warning  *Finding  `json:"warning,omitempty"` // a file was copied, with a caveat
	Omitted  *Finding  `json:"omitted,omitempty"` // something that an extraction never has, or not for this user
}

// Contents describes a volume.
type Contents struct {
	Inodes    int64      `json:"inodes"`
	Bytes     int64      `json:"bytes"`
	Snapshots []Snapshot `json:"snapshots"`
}

// Snapshot is one snapshot of a volume.
type Snapshot struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
}

// Finding describes a problem with a path. If Path is empty, it concerns a volume or the whole store.
type Finding struct {
	Path    string `json:"path,omitempty"`
	RawPath []byte `json:"raw_path,omitempty"` // if Path is not UTF-8
	Reason  Reason `json:"reason"`
	Detail  string `json:"detail"`
}

// Reason classifies a Finding.
type Reason string

// Attributes and ClientEncrypted are reasons for warnings, and the last four for omissions. The others are reasons for problems.
const (
	Unreadable      Reason = "unreadable" // no copy of some content can be read
	NoMetadata      Reason = "no_metadata"
	Exists          Reason = "exists" // the destination has something else of that name
	Unwritable      Reason = "unwritable"
	Attributes      Reason = "attributes"
	ClientEncrypted Reason = "sse_c"
	Settings        Reason = "settings" // a storage policy, a quota or retention
	Owners          Reason = "owners"
	Trash           Reason = "trash"
	Snapshots       Reason = "snapshots"
)

// Result sums up a run. Directories do not count as files.
type Result struct {
	Files     int64 `json:"files"` // listed or copied
	Bytes     int64 `json:"bytes"` // of those, without holes
	Unchanged int64 `json:"unchanged"`
	Problems  int64 `json:"problems"`
	Warnings  int64 `json:"warnings"`
	Encrypted int64 `json:"encrypted"` // SSE-C objects, copied or unchanged: the destination has their ciphertext
}

// run is one call of Run. Its methods are called by one goroutine at a time.
type run struct {
	Request
	emit    func(Event) error
	stop    context.CancelCauseFunc
	ended   func() error
	sources []*recovery.Source
	result  Result

	hidVersions bool
}

// Run lists or copies files. It continues after errors that affect single files or volumes, and counts them in
// Result.Problems. emit is not called concurrently, and an error from it ends the run.
func Run(ctx context.Context, req Request, emit func(Event) error) (Result, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := &run{Request: req, emit: emit, stop: stop, ended: ctx.Err}
	scratch, err := newScratch(req.TempDir, append([]string{req.Source.History, req.Source.Config.Engine.URL}, req.Source.Drives...))
	if err != nil {
		return Result{}, err
	}
	r.Source.Scratch, r.Source.Notify = scratch.Name(), r.note
	r.Source.Progress = func(bytes int64) error { return emit(Event{Phase: "read the metadata", Done: bytes}) }
	err = r.do(ctx)
	err = cmp.Or(context.Cause(ctx), err)
	for _, s := range r.sources {
		err = errors.Join(err, s.Close())
	}
	return r.result, errors.Join(err, os.RemoveAll(scratch.Name()), scratch.Close())
}

func (r *run) do(ctx context.Context) error {
	volumes, err := r.openVolumes(ctx)
	if err == nil {
		volumes, err = r.choose(ctx, volumes)
	}
	switch {
	case err != nil:
	case r.To != "":
		err = r.copy(ctx, volumes)
	case r.List:
		r.list(ctx, volumes)
	default:
		r.describe(ctx, volumes)
	}
	if r.hidVersions {
		r.note("earlier versions of S3 objects were left out: --versions includes them")
	}
	return err
}

func (r *run) send(e Event) {
	if r.ended() != nil { // errors after cancellation must not be reported as damage
		return
	}
	if err := r.emit(e); err != nil {
		r.stop(err)
	}
}

func (r *run) note(text string) { r.send(Event{Note: text}) }

func (r *run) problem(volume, path string, reason Reason, err error) {
	r.result.Problems++
	r.send(Event{Volume: volume, Problem: &Finding{path, api.RawIfNotUTF8(path), reason, problem.OneLine(err)}})
}

func (r *run) warn(volume, path string, reason Reason, err error) {
	r.result.Warnings++
	r.send(Event{Volume: volume, Warning: &Finding{path, api.RawIfNotUTF8(path), reason, problem.OneLine(err)}})
}
