package health

import (
	"context"
	"path"
	"time"

	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// UnreplayedIntents reports the files of the intent log that the start has had to leave.
func UnreplayedIntents(dir *intent.Dir) []problem.Problem {
	paths, _ := dir.Unreplayed() // a failing data directory has its own problems
	if len(paths) == 0 {
		return nil
	}
	outage := "an outage"
	if info, err := dir.FS.Stat(paths[0]); err == nil {
		outage = "the outage at " + info.ModTime().UTC().Format(time.RFC3339)
	}
	p := problem.New("intent_log", problem.Critical, "", "files that were written just before %s may be empty or incomplete: "+
		"the replay of %s has failed, and the server's log says why", outage, paths[0])
	return []problem.Problem{p.WithAdvice("Remove the cause, such as a full disk, and restart the server. If the log is damaged, "+
		"write those files again, and delete found-* in %s.", dir.Path)}
}

// SalvagedFiles reports each volume whose lost+found has the directory name, which may be empty.
func SalvagedFiles(ctx context.Context, table *volumes.Table, name string) (out []problem.Problem) {
	if name == "" {
		return nil
	}
	dir := path.Join("/", meta.LostAndFoundName, name)
	for _, v := range table.All() {
		if _, err := vfs.Walk(ctx, v.Local, fsapi.Root, dir, false); err == nil {
			out = append(out, problem.New("files_salvaged", problem.Warning, v.Name(),
				"volume %s has gone on without files that this server had not stored: they are in %s, and may be empty or old in their own places", v.Name(), dir).
				WithAdvice("Move the files that you need to their places, and delete that directory."))
		}
	}
	return out
}
