package recovery

import (
	"cmp"
	"context"
	"fmt"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/problem"
)

// findingsSetting holds fsckFindings while there are some. Damaged replicas and shards are in package damage.
const findingsSetting = "fsck.findings"

// maxFindingText bounds a stored text, in bytes.
const maxFindingText = 1000

// fsckFindings are the problems that the last check left in the metadata and the journal.
type fsckFindings struct {
	Present   findings `json:"present,omitzero"`   // in the live volumes and the journal
	Snapshots findings `json:"snapshots,omitzero"` // only a deep check looks at them
}

type findings struct {
	Count int    `json:"count"`
	First string `json:"first"`
}

// finding reports a problem, and counts it in list unless it was repaired. Its callers run one after the other.
func (c *checkRun) finding(list *findings, repaired bool, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if c.problem(repaired, "%s", text); repaired {
		return
	}
	if list.Count++; list.Count == 1 {
		list.First = text[:min(len(text), maxFindingText)]
	}
}

// recordFindings replaces the findings of the previous check. It writes nothing if they are the same.
func (c *checkRun) recordFindings(ctx context.Context) error {
	var was fsckFindings
	_, err := c.layers.Meta.SettingJSON(ctx, findingsSetting, "the findings of fsck", &was)
	if !c.req.Deep {
		c.found.Snapshots = was.Snapshots
	}
	switch {
	case err == nil && was == c.found, c.layers.Drives.Guard.ReadOnly():
		return nil
	case c.found == fsckFindings{}:
		err = c.layers.Meta.DeleteSetting(ctx, findingsSetting)
	default:
		err = c.layers.Meta.PutSettingJSON(ctx, findingsSetting, c.found)
	}
	if err != nil && ctx.Err() == nil {
		c.problem(false, "status will not show the result of this check, which cannot be stored: %v", err)
	}
	return ctx.Err()
}

// FsckProblems reports the problems that the last check left in the metadata, until a later one finds none.
func FsckProblems(ctx context.Context, m *meta.Store) []problem.Problem {
	var f fsckFindings
	if found, _ := m.SettingJSON(ctx, findingsSetting, "the findings of fsck", &f); !found { // unreadable metadata is a problem of its own
		return nil
	}
	first := cmp.Or(f.Present.First, f.Snapshots.First)
	return []problem.Problem{problem.New("fsck_findings", problem.Warning, "",
		"fsck left problems in the metadata (%d): run 'strake fsck --online --repair'. The first: %s",
		f.Present.Count+f.Snapshots.Count, first).
		WithAdvice("'strake fsck --online --repair' repairs what it can and names the rest. This ends with a check that finds nothing.")}
}
