package recovery

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/store/drives"
)

// Plan says which state a restore brings back, and what that costs. It is complete before anything is changed.
type Plan struct {
	As      time.Time `json:"as_of,omitzero"` // of the last change that is restored
	Group   uint32    `json:"group,omitempty"`
	Sources []string  `json:"sources,omitempty"` // the drives, backups or directory that the metadata is read from
	Gap     string    `json:"gap,omitempty"`     // describes the damage at which the metadata ends
	Missing []string  `json:"missing,omitempty"` // names of the drives that cannot be read from here

	// Unfinished describes, as sentences and lists, what was changed because the drives lack the newest data.
	Unfinished []string `json:"unfinished,omitempty"`

	// Dropped are the files that were created or changed later. An undo brings them back.
	Dropped FileList `json:"dropped,omitzero"`
	// DroppedVolumes and DroppedSnapshots were created later. An undo brings them back.
	DroppedVolumes   FileList `json:"dropped_volumes,omitzero"`
	DroppedSnapshots FileList `json:"dropped_snapshots,omitzero"`
	// DroppedEmpty are empty directories and special files, and DroppedTrash entries of the trash. An undo brings them back.
	DroppedEmpty FileList `json:"dropped_empty,omitzero"`
	DroppedTrash FileList `json:"dropped_trash,omitzero"`
	// Later are the files that were written after the gap of a store in a bucket, and go to lost+found.
	Later FileList `json:"later,omitzero"`
	// Rescued are the files that an undo copies to RescuedTo, a directory in each one's volume.
	Rescued   FileList `json:"rescued,omitzero"`
	RescuedTo string   `json:"rescued_to,omitempty"`
	// Gone are the restored files with content that no drive has. Unchecked are those that need a Missing drive. Only a
	// dry run, a load and a restore that may ask first fill them; otherwise the check after the restore names such files.
	Gone      FileList `json:"gone,omitzero"`
	Unchecked FileList `json:"unchecked,omitzero"`

	// RetainedLost counts the retained files and kept snapshots that the restored metadata lacks, or
	// protects less. Retained names the first 1000.
	RetainedLost int64    `json:"retained_lost,omitempty"`
	Retained     []string `json:"retained,omitempty"`
	Note         string   `json:"note,omitempty"` // why these could not be counted
	// Warnings are further consequences, as sentences.
	Warnings []string `json:"warnings,omitempty"`
	// Refusal says, in a dry run, why the restore would fail although its sources are sound.
	Refusal string `json:"refusal,omitempty"`

	gap        *checkpoint.Gap // in the metadata on the drives
	expired    bool            // an undo whose data is no longer kept in quarantine
	holdEnded  bool            // on all drives, and not only on those that were removed
	removed    []string        // places of the drives that may have taken such data with them
	keysAdvice string          // what to do about an undo that lacks keys; "": it lacks none
	journalGap error           // in the journal of a store in a bucket
}

// FileList counts files, snapshots or volumes, and names the first 1000.
type FileList struct {
	Count int64    `json:"count"`
	Names []string `json:"names"` // each a quoted path or name; with its volume, if it is in one
}

const maxListedFiles = 1000

func (l *FileList) add(path, volume string) { l.addName(fmt.Sprintf("%q (volume %s)", path, volume)) }

func (l *FileList) addName(name string) {
	if l.Count++; len(l.Names) < maxListedFiles {
		l.Names = append(l.Names, name)
	}
}

// Lines returns a heading and the indented names, or nothing for an empty list.
func (l FileList) Lines(heading string) []string { return l.firstLines(heading, maxListedFiles) }

func (l FileList) firstLines(heading string, limit int) []string {
	if l.Count == 0 {
		return nil
	}
	lines, names := []string{heading}, l.Names[:min(limit, len(l.Names))]
	for _, name := range names {
		lines = append(lines, "  "+name)
	}
	if more := l.Count - int64(len(names)); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	return lines
}

// Lines describes what a restore has cost, or with dryRun what it would cost.
func (p *Plan) Lines(dryRun bool) (lines []string) {
	were, needs := "were", ""
	if dryRun {
		were, needs = "would be", "; the restore needs --lose-retained"
		for _, source := range p.Sources {
			lines = append(lines, "  from "+source)
		}
		for _, name := range p.Missing {
			lines = append(lines, "drive "+name+" cannot be read from here")
		}
	}
	retained := FileList{Count: p.RetainedLost, Names: p.Retained}
	lines = slices.Concat(lines, p.Unfinished,
		p.DroppedVolumes.Lines("these volumes "+were+" removed:"),
		p.DroppedSnapshots.Lines("these snapshots "+were+" removed:"),
		p.Dropped.Lines("these files "+were+" removed, or replaced by their state at that time:"),
		p.DroppedEmpty.Lines("these empty directories and special files "+were+" removed; undoing this command brings them back:"),
		p.DroppedTrash.Lines("these files "+were+" removed from the trash; undoing this command brings them back:"),
		p.Later.Lines("these files were written after the gap, and what is known of them goes to /lost+found:"),
		p.Rescued.Lines("these files were written after the last restore, and "+were+" copied to "+p.RescuedTo+":"),
		p.ContentLines(0),
		retained.Lines("these files under retention, or their protection, "+were+" lost"+needs+":"),
		p.Warnings)
	if p.Note != "" {
		lines = append(lines, p.Note)
	}
	if p.Refusal != "" {
		lines = append(lines, "the metadata can be read, but the restore itself would be refused: "+p.Refusal)
	}
	return lines
}

// ContentLines describes Gone and Unchecked, with at most limit names of each; 0 gives all.
func (p *Plan) ContentLines(limit int) []string {
	limit = cmp.Or(limit, maxListedFiles)
	return append(p.Gone.firstLines("these files would be unreadable, because no drive has their content:", limit),
		p.Unchecked.firstLines("these files need a drive that cannot be read from here, and were not checked:", limit)...)
}

// consent lists the losses that a command accepts, by its flags or by its released behaviour.
type consent struct {
	gap        bool // the metadata on the drives ends at a gap
	acceptLoss bool // no checkpoint is left, or a store in a bucket goes back to before a gap
	retained   bool // files under retention, or their protection, are lost
	expired    bool // an undo brings back files whose content has left the quarantine
	// ask lets the user confirm a plan that the fields above allow. It may be nil.
	ask func(*Plan) error
}

// check decides whether a plan may be executed. Every restore asks it, before it changes anything.
func (c consent) check(p *Plan) error {
	switch {
	case p.journalGap != nil && !c.acceptLoss:
		return fsapi.Errorf(fsapi.Corrupt, "nothing was changed. Put the missing objects back, or add --accept-loss: the %s", goesBack)
	case noCheckpoint(p.gap) && !c.acceptLoss, p.gap != nil && !c.gap:
		return fsapi.Errorf(fsapi.Corrupt, "%v, and nothing was changed. %s: for that, repeat the command with --accept-loss", p.gap, gapAdvice(p.gap))
	case p.RetainedLost > 0 && !c.retained:
		loss := meta.RetainedLoss{Count: p.RetainedLost, Names: p.Retained}
		return fsapi.Errorf(fsapi.Immutable,
			"the restore would remove these files under retention, or their protection:%s\nNothing was changed. Restore a later moment; "+
				"or copy the files out, and repeat the command with --lose-retained", loss.Lines(drives.MaxFilesInMessage))
	case p.keysAdvice != "" && !c.acceptLoss:
		return fsapi.Errorf(fsapi.Conflict, "the undo lacks data keys, and nothing was changed. %s", p.keysAdvice)
	case p.expired && p.Gone.Count > 0 && !c.expired:
		files := strings.Join(p.Gone.firstLines("", drives.MaxFilesInMessage), "\n")
		if len(p.removed) > 0 {
			return fsapi.Errorf(fsapi.NotExist, "no drive has the content of these files any more:%s\nNothing was changed. "+
				"It may be on a drive that was removed (%s): add that again with 'strake drive add'. To undo the restore without them, add --accept-loss",
				inert.Lines(files), strings.Join(p.removed, ", "))
		}
		return fsapi.Errorf(fsapi.NotExist, "the quarantine has ended, and no drive has the content of these files any more:%s\n"+
			"Nothing was changed. To undo the restore without them, add --accept-loss", inert.Lines(files))
	case p.holdEnded && p.Unchecked.Count > 0 && !c.expired:
		files := strings.Join(p.Unchecked.firstLines("", drives.MaxFilesInMessage), "\n")
		return fsapi.Errorf(fsapi.NotExist, "the content of these files may have left the quarantine, and their drives cannot be read from here:%s\n"+
			"Nothing was changed. To undo the restore all the same, add --accept-loss", inert.Lines(files))
	case c.ask != nil:
		return c.ask(p)
	}
	return nil
}

// noCheckpoint reports whether there is a gap at the very beginning.
func noCheckpoint(g *checkpoint.Gap) bool { return g != nil && g.After.Epoch == 0 }

// gapAdvice returns the user's options, to be printed after the description of the gap.
func gapAdvice(g *checkpoint.Gap) string {
	const other = "Another drive may have the missing part: connect it, or name all drives with --drive. "
	if noCheckpoint(g) {
		return other + "If you have a metadata backup, use 'strake meta restore --from'. " +
			"Otherwise users, snapshots, storage policies and most file names are lost, and all content goes to lost+found"
	}
	return other + "Otherwise the " + goesBack
}

const goesBack = "store goes back to the state before the gap, and what can be read of later files goes to lost+found"
