package extract

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/readonly"
	"github.com/strakefs/strake/internal/store/recovery"
)

// volume is a volume of any metadata group, under the name that users know.
type volume struct {
	readonly.Tree
	name   string
	source *recovery.Source
	wanted selection
}

// openVolumes opens the first group, and the further ones that may have a requested volume.
func (r *run) openVolumes(ctx context.Context) ([]*volume, error) {
	first, err := recovery.OpenSource(ctx, r.Source)
	if err != nil {
		return nil, err
	}
	list, err := r.volumesOf(ctx, first, 0)
	if err != nil || find(list, r.Volume) != nil {
		return list, err
	}
	routes, rerr := route.ReadRecords(ctx, first.Meta)
	records, gerr := group.ReadRecords(ctx, first.Meta)
	numbers, nerr := agent.GroupsIn(r.Source.Scratch, first.Places())
	if err := errors.Join(rerr, gerr, nerr); err != nil {
		r.problem("", "", NoMetadata, err)
	}
	for _, rt := range routes {
		if rt.Name == r.Volume {
			return r.openGroup(ctx, first, rt.Group, routes), nil
		}
		numbers = append(numbers, rt.Group)
	}
	for _, number := range group.Live(numbers, records) {
		list = append(list, r.openGroup(ctx, first, number, routes)...)
	}
	return list, nil
}

func find(list []*volume, name string) *volume {
	if i := slices.IndexFunc(list, func(v *volume) bool { return v.name == name }); i >= 0 {
		return list[i]
	}
	return nil
}

// volumesOf returns the volumes of a newly opened metadata group, under their group-local names. Run closes s.
func (r *run) volumesOf(ctx context.Context, s *recovery.Source, number uint32) (list []*volume, err error) {
	r.sources = append(r.sources, s)
	r.send(Event{AsOf: &s.AsOf, Group: number})
	if s.Truncated != "" {
		r.problem("", "", NoMetadata, fmt.Errorf("changes after %s may be missing, since %s. "+
			"Name another drive with --drive; failing that, 'strake recover' brings later files to lost+found",
			s.AsOf.Format(time.RFC3339), s.Truncated))
	}
	recs, err := s.Meta.Volumes(ctx)
	for i := range recs {
		if !recs[i].Deleting {
			list = append(list, &volume{Tree: readonly.Tree{Meta: s.Meta, Volume: recs[i].ID}, name: recs[i].Name, source: s})
		}
	}
	return list, err
}

// openGroup lists the volumes of a further group, and reports those that it cannot reach.
func (r *run) openGroup(ctx context.Context, first *recovery.Source, number uint32, routes []route.Record) (list []*volume) {
	var found []*volume
	s, err := first.Group(ctx, number, func(where string) (string, error) { return agent.GroupPlace(where, number) })
	if err == nil {
		found, err = r.volumesOf(ctx, s, number)
	}
	why := fmt.Errorf("metadata group %d: %w", number, cmp.Or(err, errors.New("its metadata copy is older than this volume")))
	reported := r.result.Problems
	for _, rt := range routes {
		switch v := find(found, rt.There); {
		case rt.Group != number:
		case v != nil:
			found = slices.DeleteFunc(found, func(o *volume) bool { return o == v })
			v.name, list = rt.Name, append(list, v)
		case rt.Ready() && (r.Volume == "" || r.Volume == rt.Name):
			r.problem(rt.Name, "", NoMetadata, why)
		}
	}
	if err != nil && r.result.Problems == reported {
		r.problem("", "", NoMetadata, why)
	}
	// The remaining volumes have no route, as happens if the first group's metadata copy predates them. Include
	// them under a qualified name unless they are empty, like the unused default volume of every group.
	for _, v := range found {
		if c, err := v.contents(ctx); err != nil || c.Inodes > 1 || len(c.Snapshots) > 0 {
			v.name, list = fmt.Sprintf("%s@group%d", v.name, number), append(list, v)
		}
	}
	return list
}

// choose narrows the volumes to those with the requested name, snapshot and paths. Each of these must exist
// in at least one.
func (r *run) choose(ctx context.Context, all []*volume) (list []*volume, err error) {
	if r.Volume != "" {
		v := find(all, r.Volume)
		if v == nil {
			return nil, fsapi.Errorf(fsapi.NotExist, "volume %s was not found: without --volume, --list and --to, this command lists the volumes", r.Volume)
		}
		all = []*volume{v}
	}
	for _, v := range all {
		if r.Snapshot != "" {
			s, err := v.Meta.SnapshotByName(ctx, v.Volume, r.Snapshot)
			if errors.Is(err, fsapi.NotExist) {
				r.note("volume " + v.name + " has no snapshot " + r.Snapshot)
				continue
			}
			if err != nil {
				return nil, err
			}
			v.Snapshot = s.ID
		}
		list = append(list, v)
	}
	if len(list) == 0 && r.Snapshot != "" {
		return nil, fsapi.Errorf(fsapi.NotExist, "snapshot %s was not found: without --snapshot, --list and --to, this command lists the snapshots", r.Snapshot)
	}
	paths := r.Paths
	if len(paths) == 0 {
		paths = []string{"/"}
	}
	for _, p := range paths {
		if err := selectPath(ctx, list, p); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(list, func(v *volume) bool { return v.wanted.empty() }), nil
}

// selectPath adds a path to the selection of each volume that has it.
func selectPath(ctx context.Context, list []*volume, p string) error {
	names := splitPath(path.Join("/", p))
	missing := fsapi.Errorf(fsapi.NotExist, "%s was not found: a path starts at the root of a volume, "+
		"without the volume's name, and --list shows all. For a path in a snapshot, add --snapshot", p)
	for _, v := range list {
		at, err := fsapi.RootIno, error(nil)
		for i := 0; i < len(names) && err == nil; i++ {
			var a fsapi.Attr
			a, err = v.lookup(ctx, at, names[i])
			at = a.Ino
		}
		if !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.NotDir) { // the walk reports other errors
			v.wanted.add(names)
			missing = nil
		}
	}
	return missing
}

func splitPath(p string) []string {
	return strings.FieldsFunc(p, func(r rune) bool { return r == '/' })
}
