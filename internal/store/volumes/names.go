package volumes

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// Hidden reports whether a directory of the default volume has a volume's name, so that S3 serves the
// directory instead. Unlike Volume, it waits for no client and no move.
func (vs *Table) Hidden(ctx context.Context, name string) bool {
	def, err := vs.Get("")
	if err != nil || name == def.Name() {
		return false
	}
	a, err := def.Local.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	return err == nil && a.Type == fsapi.TypeDirectory && a.Ino != fsapi.RootIno && a.Ino < fsapi.FirstVirtualIno
}

// HiddenProblems reports the hidden volumes of all groups.
func (vs *Table) HiddenProblems(ctx context.Context) (out []problem.Problem) {
	for _, name := range vs.Names() {
		if vs.Hidden(ctx, name) {
			out = append(out, problem.New("volume_hidden", problem.Warning, name,
				"volume %s is hidden from S3 by the directory /%s of the default volume: rename one of them", name, name).
				WithAdvice("Rename the directory with 'strake mv', or the volume with %s.", shell.Inline("strake volume set %s --rename NEW", name)))
		}
	}
	return out
}

// Names implements nbd.Volumes: the default volume, then the others of all groups by name.
func (vs *Table) Names() []string {
	def := vs.o.Config.Volume.Name
	names := vs.router.RoutedNames()
	for _, v := range vs.All() {
		if name := v.Name(); name != def && name != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Insert(slices.Compact(names), 0, def)
}
