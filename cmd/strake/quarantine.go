package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type quarantineCmd struct {
	List    quarantineListCmd    `cmd:"" help:"Search the drives, and show what is in quarantine and until when."`
	Restore quarantineRestoreCmd `cmd:"" help:"Put the quarantined content into /lost+found of its volume, without its file names."`
	Release quarantineReleaseCmd `cmd:"" help:"Delete the quarantined data now. A rollback or recovery can no longer be undone in full afterwards."`
}

type quarantineListCmd struct{ inGroup }

// quarantineCauses explains the values of api.QuarantinedData.Cause.
var quarantineCauses = map[string]string{
	"crash":    "was being written when a server died",
	"rollback": "needed to undo a rollback or recovery",
	"newer":    "newer than the metadata, and not in lost+found yet",
	"foreign":  "belongs to another store (releasing it needs --foreign)",
	"unknown":  "unknown to the metadata",
}

func (c *quarantineListCmd) Run(g *globals) error {
	return report(g, apiv1.ListQuarantine, api.Empty{}, func(w io.Writer, q api.Quarantine) {
		if len(q.Items) == 0 {
			fmt.Fprintln(w, "nothing is in quarantine")
		}
		for _, item := range q.Items {
			on, until := strings.Join(item.Drives, ", "), "it is released"
			if item.Group != 0 {
				on += fmt.Sprintf(" (group %d)", item.Group)
			}
			if !item.Until.IsZero() {
				until = when(item.Until)
			}
			inert.Fprintf(w, "%s: %s on %s, %s; kept until %s\n", item.Cause, size(item.Bytes), on, quarantineCauses[item.Cause], until)
		}
		if !q.UndoUntil.IsZero() {
			fmt.Fprintln(w, undoHoldText(&q))
		}
		if slices.ContainsFunc(q.Items, func(item api.QuarantinedData) bool { return item.Cause != "foreign" }) {
			fmt.Fprintln(w, "if files are missing, 'strake quarantine restore' puts this content into /lost+found; 'strake quarantine release' deletes it")
		}
	})
}

func undoHoldText(q *api.Quarantine) string {
	return "deleting files from before the last rollback or recovery frees no space until " + when(q.UndoUntil)
}

// quarantineSummary returns the line for status.
func quarantineSummary(q *api.Quarantine) string {
	var facts []string
	if q.Bytes > 0 {
		facts = append(facts, size(q.Bytes)+" that no file uses are in quarantine")
	}
	if !q.UndoUntil.IsZero() {
		facts = append(facts, undoHoldText(q))
	}
	return strings.Join(facts, ", and ") + ": see 'strake quarantine list' before you run 'strake quarantine release'"
}

type quarantineRestoreCmd struct{ inGroup }

func (c *quarantineRestoreCmd) Run(g *globals) error {
	return report(g, apiv1.RestoreQuarantine, api.Empty{}, func(w io.Writer, r api.QuarantineReport) {
		if r.Restored == 0 {
			fmt.Fprintln(w, "nothing was restored")
		} else {
			fmt.Fprintf(w, "the content of %d segments is in /lost+found\n", r.Restored)
		}
		printQuarantineRest(w, &r)
	})
}

type quarantineReleaseCmd struct {
	inGroup
	Foreign bool `help:"Also delete the file data of another store, on a drive that was taken over."`
	yesFlag
}

func (c *quarantineReleaseCmd) Run(g *globals) error {
	return reportConfirmed(g, c.yesFlag, apiv1.ReleaseQuarantine, api.QuarantineRelease{Foreign: c.Foreign}, func(w io.Writer, r api.QuarantineReport) {
		fmt.Fprintf(w, "freed %s\n", size(r.FreedBytes))
		printQuarantineRest(w, &r)
		if r.LeftBytes > 0 && !c.Foreign {
			fmt.Fprintln(w, "another store's data needs --foreign, and data on an unreachable drive needs that drive")
		}
	})
}

func printQuarantineRest(w io.Writer, r *api.QuarantineReport) {
	for _, why := range r.Kept {
		inert.Fprintf(w, "kept: %s\n", why)
	}
	if r.LeftBytes > 0 {
		fmt.Fprintf(w, "%s stay in quarantine: see 'strake quarantine list'\n", size(r.LeftBytes))
	}
}
