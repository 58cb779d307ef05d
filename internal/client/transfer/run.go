package transfer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/exclude"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Source is a tree and where below the destination it goes.
type Source struct {
	Tree Tree
	Into string // a name in the destination; "" is the destination itself
}

// Root examines the top directory of a source: fsapi.NotExist, fsapi.NotDir.
func (s *Source) Root(ctx context.Context) (*Entry, error) {
	e, err := s.Tree.Stat(ctx, "")
	if err == nil && !e.isDir() {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a directory: name one, with what it holds", s.Tree)
	}
	return e, err
}

// Options of Run. Sources and Dest must be set.
type Options struct {
	Sources []Source
	Dest    Tree

	// Delete removes from the destination what is in no source; with a Journal, only what that says was brought.
	Delete   bool
	Checksum bool          // content is compared, not size and time
	DryRun   bool          // nothing is changed
	Exclude  *exclude.List // by path in the destination: neither copied, compared nor deleted; may be nil
	Workers  int           // 8
	Journal  *Journal      // may be nil
	// Say is told of each thing that is done, or in a DryRun would be. Called
	// by several goroutines, one at a time. May be nil.
	Say func(action, path string)
}

// Counts is what was done. The counters only grow while a Copy or Verify goes on.
type Counts struct {
	Files, Bytes            atomic.Int64 // copied
	Dirs, Links, Other      atomic.Int64 // made: directories; names of files that have one; symlinks and special files
	Attrs                   atomic.Int64 // of which only the attributes were set
	Same, SameBytes         atomic.Int64 // passed over
	Deleted                 atomic.Int64 // a directory with all that it held counts once
	Excluded                atomic.Int64 // likewise
	Verified, VerifiedBytes atomic.Int64
	Failed                  atomic.Int64 // could not be copied, or failed verification
}

// Failure is one thing that could not be copied, or whose copy is wrong.
type Failure struct {
	Path string
	Err  error
}

// maxFailures bounds the failures that are kept one by one.
const maxFailures = 1000

// Difference is one way in which a path of the destination differs from its source.
type Difference struct {
	Path string
	Kind Kind
}

// Run is one Copy, one Verify, or one after the other. Its Counts may be read while these go on.
type Run struct {
	Counts
	o    Options
	can  Capabilities // of the destination
	temp string       // begins the names of this run's temporary files

	walkers, workers chan struct{} // a token for each goroutine
	running          sync.WaitGroup
	abort            context.CancelCauseFunc // ends the present Copy or Verify

	mu          sync.Mutex
	failures    []Failure           // guarded by mu
	failed      map[uint64]struct{} // hashes of their paths, all of them; guarded by mu
	differences []Difference        // guarded by mu
	replaced    []string            // guarded by mu
	losses      map[string]Loss     // by What; guarded by mu
}

// New prepares a copy. It fails if the copy would go into itself.
func New(ctx context.Context, o Options) (*Run, error) {
	if len(o.Sources) == 0 || o.Dest == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "a copy needs a source and a destination")
	}
	if o.Workers <= 0 {
		o.Workers = 8
	}
	// The destination itself gets its time after the others have been made in it.
	o.Sources = slices.SortedStableFunc(slices.Values(o.Sources), func(a, b Source) int { return min(len(b.Into), 1) - min(len(a.Into), 1) })
	r := &Run{
		o: o, temp: tempPrefix + rand.Text()[:tempIDLen/2], losses: map[string]Loss{}, failed: map[uint64]struct{}{},
		walkers: make(chan struct{}, o.Workers-1), workers: make(chan struct{}, o.Workers),
	}
	for _, s := range o.Sources {
		if err := r.apart(ctx, s); err != nil {
			return nil, err
		}
	}
	r.can = o.Dest.Capabilities(ctx)
	return r, nil
}

// apart refuses a source that holds the destination, which would be copied into
// itself for ever, and where things are deleted one that lies in it: one of the
// two may be a mount of the other.
func (r *Run) apart(ctx context.Context, s Source) error {
	src, err := s.Tree.Above(ctx)
	if err != nil {
		return err
	}
	dest, err := r.o.Dest.Above(ctx)
	switch {
	case r.o.DryRun && absent(err):
		return nil
	case err != nil:
		return err
	case slices.Contains(dest, src[0]):
		return fsapi.Errorf(fsapi.Invalid, "%s is the same directory as %s, or holds it: it cannot be copied into itself", s.Tree, r.o.Dest)
	case r.o.Delete && r.o.Journal == nil && slices.Contains(src, dest[0]):
		return fsapi.Errorf(fsapi.Invalid, "%s is inside %s: with --delete it would be deleted from there", s.Tree, r.o.Dest)
	}
	if s.Into == "" {
		return nil
	}
	// Every file would be compared with itself, and the verdict would be that the source can be erased.
	if to, err := r.o.Dest.Stat(ctx, s.Into); err == nil && src[0] == to.place() {
		return fsapi.Errorf(fsapi.Invalid, "%s is the same directory as %s: it cannot be copied into itself", s.Tree, r.destPath(s.Into))
	}
	return nil
}

func absent(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) }

func (r *Run) destPath(p string) string { return path.Join(r.o.Dest.String(), p) }

// rootOf examines the top directory of a source, and its place in the destination.
func (r *Run) rootOf(ctx context.Context, s *Source) (*dir, error) {
	e, err := s.Root(ctx)
	if err != nil {
		return nil, err
	}
	old, err := r.o.Dest.Stat(ctx, s.Into)
	switch {
	case absent(err):
		old = nil
	case err != nil:
		return nil, err
	case !old.isDir():
		return nil, fsapi.Errorf(fsapi.NotDir, "%s is not a directory", r.destPath(s.Into))
	}
	return &dir{src: s, to: s.Into, entry: e, old: old}, nil
}

// Failures are what could not be copied or verified, at most the first 1,000 of Failed.
func (r *Run) Failures() []Failure {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.failures)
}

// fail counts the first failure of a path, or ends the run.
func (r *Run) fail(ctx context.Context, p string, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	if errors.Is(err, client.ErrNoServer) || r.can.ReadOnly && errors.Is(err, syscall.EROFS) { // all other files would fail too
		r.abort(err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	key := sumOf(p).path
	if _, again := r.failed[key]; again {
		return
	}
	r.failed[key] = struct{}{}
	r.Failed.Add(1)
	if len(r.failures) < maxFailures {
		r.failures = append(r.failures, Failure{cmp.Or(p, "."), err})
	}
}

// Differences returns, in order of path, all that Verify found. After Copy alone, they are the names that only the
// destination has, if there is a Journal.
func (r *Run) Differences() []Difference {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortFunc(r.differences, func(a, b Difference) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Kind, b.Kind)) })
	r.differences = slices.Compact(r.differences) // sources may share a directory
	return slices.Clone(r.differences)
}

func (r *Run) differs(p string, k Kind) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.differences = append(r.differences, Difference{cmp.Or(p, "."), k})
}

// Replaced returns the paths of files that Copy has replaced, although the Journal does not say that they were brought as they were.
func (r *Run) Replaced() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(slices.Values(r.replaced))
}

// noteReplaced is told of each name that loses its file.
func (r *Run) noteReplaced(to string, brought bool) {
	if r.o.Journal != nil && !brought {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.replaced = append(r.replaced, to)
	}
}

func (r *Run) say(action, p string) {
	if r.o.Say != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.o.Say(action, p)
	}
}
