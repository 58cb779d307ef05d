package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/billing"
)

// AllGroups runs a command in every metadata group. The leader of group 0 handles its own share, calls the
// leaders of the further groups, and merges their replies. A group that fails is named in the result or the
// error. On a store without further groups, and in a further group itself, only the local handler runs.
type AllGroups struct {
	groups   *group.Groups
	routes   *route.Table
	first    *client.Client // for leader.PassOn
	fs       osfs.FS
	place    func(where string, number uint32) (string, error)
	billing  *billing.Ledger
	paths    *pathAdmin
	drives   *Drives
	jobs     *Jobs
	keys     *keyAdmin
	metadata *Metadata
}

// partialFailure wraps the errors of further groups for a command that succeeded in group 0. It returns nil for
// nil.
func partialFailure(err error) error {
	if err == nil {
		return nil
	}
	return fsapi.Errorf(fsapi.KindOf(err), "done, except in %w\nRepeat the command, or give it to that group alone with --group N", err)
}

// volumeNames returns a function that translates a group's internal volume name to the name that users see.
func (h *AllGroups) volumeNames() func(group uint32, name string) string {
	names := h.routes.Names()
	return func(group uint32, name string) string {
		return cmp.Or(names[route.RemoteName{Group: group, Name: name}], name)
	}
}

// oneGroupCommand matches a quoted command that needs --group. Job numbers of ten digits already include the
// group: see ClusterJobID.
var oneGroupCommand = regexp.MustCompile(`'strake\s(job [a-z]+ \d{1,9}|(cluster move|fsck --rebuild|meta (dump|load|restore))[^']*)'`)

// Localize rewrites a message of a further group for the whole cluster. Its volumes get the names by which users know
// them, from route.Table.Names, and the commands that need it get --group.
func Localize(names map[route.RemoteName]string, group uint32, text string) string {
	for there, name := range names {
		if there.Group != group || !strings.Contains(text, there.Name) {
			continue
		}
		if word, err := regexp.Compile(`(^|[ '"])` + regexp.QuoteMeta(there.Name) + `(\.?(?:$|[\s'",:;)]))`); err == nil { // a name may not be UTF-8
			text = word.ReplaceAllString(text, "${1}"+strings.ReplaceAll(name, "$", "$$")+"${2}")
		}
	}
	return oneGroupCommand.ReplaceAllStringFunc(text, func(command string) string {
		if strings.Contains(command, "--group") || strings.Contains(command, "--data") {
			return command
		}
		return fmt.Sprintf("%s --group %d'", strings.TrimSuffix(command, "'"), group)
	})
}

// Localize calls the function Localize with the current names.
func (h *AllGroups) Localize(group uint32, text string) string {
	return Localize(h.routes.Names(), group, text)
}

func (h *AllGroups) gc(ctx context.Context, req api.GC) (api.GCReport, error) {
	if req.Surplus {
		if req.SkipDelay && h.metadata.failover {
			return api.GCReport{}, errNotNow
		}
		if err := h.endGraces(ctx); err != nil {
			return api.GCReport{}, err
		}
	}
	out, err := h.metadata.GC(ctx, req)
	if err != nil {
		return out, err
	}
	answers := route.Each(ctx, h.routes, func(number uint32, c *client.Client) (api.GCReport, error) {
		return client.Invoke(ctx, c, apiv1.GC, req)
	})
	for _, a := range answers {
		r := &a.Value
		out.Packed, out.Swept, out.Compacted = out.Packed+r.Packed, out.Swept+r.Swept, out.Compacted+r.Compacted
		out.Condemned, out.Deleted, out.FreedBytes = out.Condemned+r.Condemned, out.Deleted+r.Deleted, out.FreedBytes+r.FreedBytes
		out.Orphans, out.Unreadable = out.Orphans+r.Orphans, out.Unreadable+r.Unreadable
		out.QuarantinedBytes += r.QuarantinedBytes
		for _, why := range r.SkipReasons {
			out.SkipReasons = append(out.SkipReasons, fmt.Sprintf("group %d: %s", a.Group, why))
		}
	}
	return out, partialFailure(route.Failures(answers))
}

func (h *AllGroups) listKeys(ctx context.Context, req api.Empty) (api.Keys, error) {
	out, err := h.keys.listKeys(ctx, req)
	if err != nil {
		return out, err
	}
	names := h.routes.Names()
	answers := route.CallEach(ctx, h.routes, apiv1.ListKeys, api.Empty{})
	for _, a := range answers {
		for _, k := range a.Value.Keys {
			if k.Volume = names[route.RemoteName{Group: a.Group, Name: k.Volume}]; k.Volume != "" {
				out.Keys = append(out.Keys, k)
			}
		}
		for _, r := range a.Value.Reencrypt {
			if r.Volume = names[route.RemoteName{Group: a.Group, Name: r.Volume}]; r.Volume != "" {
				out.Reencrypt = append(out.Reencrypt, r)
			}
		}
	}
	return out, route.Failures(answers)
}

// FsckFunc checks one store. Its last event has End set.
type FsckFunc = func(ctx context.Context, req api.Fsck, emit func(api.FsckEvent) error) error

// Fsck extends first, the check of group 0, to check all groups in turn and report a single verdict. A group that
// cannot be checked counts as a problem.
func (h *AllGroups) Fsck(first FsckFunc) FsckFunc {
	return func(ctx context.Context, req api.Fsck, emit func(api.FsckEvent) error) error {
		groups, unlisted := h.routes.Numbers(ctx)
		if len(groups) == 0 && unlisted == nil {
			return first(ctx, req, emit)
		}
		verdict := api.FsckEvent{End: true, Clean: unlisted == nil}
		if unlisted != nil { // the first group may be damaged, so it is checked all the same
			verdict.Problems++
			if err := emit(api.FsckEvent{Problem: "further groups were not checked: " + unlisted.Error()}); err != nil {
				return err
			}
		}
		for _, number := range slices.Insert(groups, 0, 0) {
			end := api.FsckEvent{Error: "the check did not finish"}
			relay := func(e api.FsckEvent) error {
				if e.End {
					end = e
					return nil
				}
				if e.Problem != "" && number != 0 {
					e.Problem = fmt.Sprintf("group %d: %s", number, h.Localize(number, e.Problem))
				}
				return emit(e)
			}
			var err error
			if number == 0 {
				err = first(ctx, req, relay)
			} else {
				err = client.Stream(ctx, h.routes.Client(number), apiv1.Fsck, req, relay)
			}
			if err != nil && (number == 0 || ctx.Err() != nil) {
				return err
			}
			if err != nil {
				end.Error = err.Error()
			}
			if end.Error != "" {
				end.Clean, end.Problems = false, end.Problems+1
				if err := emit(api.FsckEvent{Problem: fmt.Sprintf("group %d was not checked: %s", number, end.Error)}); err != nil {
					return err
				}
			}
			verdict.Clean, verdict.Problems = verdict.Clean && end.Clean, verdict.Problems+end.Problems
		}
		return emit(verdict)
	}
}

// backup backs up the metadata of group 0, and then that of each further group into a subdirectory, in the same
// layout as the continuous backups of backup.to.
func (h *AllGroups) backup(ctx context.Context, req api.MetaBackup, emit func(api.MetaBackupEvent) error) error {
	var end api.MetaBackupEvent
	relay := func(e api.MetaBackupEvent) error {
		if e.End {
			end = e
			return nil
		}
		return emit(e)
	}
	if err := h.metadata.backups.Take(ctx, req, relay); err != nil {
		return err
	}
	all := end
	if all.Backup == nil {
		return emit(all)
	}
	groups, failed := h.routes.Numbers(ctx)
	for _, number := range groups {
		end = api.MetaBackupEvent{}
		to, err := h.place(req.To, number)
		fetched := false
		if err == nil && filepath.IsAbs(to) {
			fetched, err = backup.Receive(to, &h.keys.node.Config.Backup, h.metadata.meta.Ages(), func(q apiv1.ArchiveRequest, w io.Writer) error {
				return client.Download(ctx, h.routes.Client(number), apiv1.ArchiveMetadata, q, w)
			})
		}
		if err == nil && !fetched || errors.Is(err, fsapi.NotExist) { // a leader before 0.23.0 writes on its own machine
			err = client.Stream(ctx, h.routes.Client(number), apiv1.BackupMetadata, api.MetaBackup{To: to}, relay)
		}
		if err == nil && !fetched && end.Backup == nil {
			err = errors.New(cmp.Or(end.Error, "its leader stopped before the backup finished"))
		}
		failed = errors.Join(failed, route.InGroup(number, err))
		all.Backup.Groups = append(all.Backup.Groups, number)
	}
	if failed != nil {
		return partialFailure(failed)
	}
	return emit(all)
}
