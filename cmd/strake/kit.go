package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type kitCmd struct {
	Create kitCreateCmd `cmd:"" default:"withargs" help:"Create a recovery kit, and write it to a file. Earlier kits stay valid. This is the default."`
	Saved  kitSavedCmd  `cmd:"" help:"Confirm that a kit is in a safe place, which ends the reminder."`
	List   kitListCmd   `cmd:"" help:"List the valid kits, and show what one would recover."`
	Remove kitRemoveCmd `cmd:"" help:"Revoke a kit, so that it no longer opens the store. The bucket keys in it stay valid until you change them."`
}

type kitCreateCmd struct {
	yesFlag
	Output string `short:"o" help:"File to create; '-' prints the kit (default: strake-recovery-kit-ID.txt in this directory)." placeholder:"FILE"`
}

func (c *kitCreateCmd) Run(g *globals) error { return c.offer(g, c.Output) }

// savedKit is the JSON output of 'strake kit' when the kit was written to a file.
type savedKit struct {
	api.Kit
	File string `json:"file"`
}

// offerKit is 'strake kit --output file'.
func offerKit(g *globals, file string) error { return new(kitCreateCmd).offer(g, file) }

// offer creates a recovery kit and writes it to a new file. An empty name selects a default in the current
// directory, and "-" standard output. If the file cannot be written, the kit is revoked. On a terminal, offer
// then asks whether the kit is in a safe place.
func (c *kitCreateCmd) offer(g *globals, file string) error {
	if strings.HasPrefix(file, "~/") { // no shell has expanded a reply to a prompt, or --output=~/x
		file = kong.ExpandPath(file)
	}
	if err := checkKitFile(file); err != nil {
		return err
	}
	k, err := postConfirmed(g, c.yesFlag, apiv1.CreateKit, api.Empty{})
	if err != nil {
		return err
	}
	later := "When it is in a safe place, run: strake kit saved " + k.ID
	if file == "-" {
		fmt.Fprintln(os.Stderr, later)
		if g.out.json {
			return g.out.value(k, nil)
		}
		_, err := fmt.Fprint(g.out.w, k.Text) // a truncated kit must not look like a success
		return err
	}
	file = cmp.Or(file, filepath.Base(k.FileName))
	if err := writeNew(file, func(w io.Writer) error { _, err := io.WriteString(w, k.Text); return err }); err != nil {
		_, undone := client.Invoke(g.ctx, g.client(), apiv1.RevokeKit, api.KitID{ID: k.ID})
		return errors.Join(fmt.Errorf("%w: name another file with --output", err), undone)
	}
	k.Text = ""
	err = g.out.value(savedKit{k, file}, func(w io.Writer) {
		inert.Fprintf(w, "recovery kit %s is in %s\n", k.ID, file)
		for _, text := range append([]string{k.Outlook}, k.Notes...) {
			inert.Fprintf(w, "%s\n", text)
		}
		fmt.Fprintln(w, "Print it, or copy it to a place away from this machine, and delete it here. Whoever has it can read all your files.")
	})
	if err != nil || g.JSON {
		return err
	}
	if !askYesNo(g, "Is it in a safe place now?") {
		inert.Fprintf(g.out.w, "%s\n", later)
		return nil
	}
	return (&kitSavedCmd{ID: k.ID}).Run(g)
}

// checkKitFile refuses a file that cannot be created, before a kit is made for it.
func checkKitFile(file string) error {
	if file == "" || file == "-" {
		return nil
	}
	if _, err := os.Lstat(file); err == nil {
		return fsapi.Errorf(fsapi.Exist, "%s exists, and may be a kit that you need: give another name", file)
	}
	_, err := os.Stat(filepath.Dir(file))
	if errors.Is(err, fs.ErrNotExist) {
		return fsapi.Errorf(fsapi.NotExist, "there is no folder %s to save the kit in", filepath.Dir(file))
	}
	return err
}

// askYesNo prompts on the terminal. It returns false without a terminal, and after an interrupt.
func askYesNo(g *globals, question string) bool {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return false
	}
	fmt.Fprint(os.Stderr, question+" [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n') // a read error counts as no
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case a := <-answer:
		return a == "y" || a == "yes"
	case <-g.ctx.Done():
		return false
	}
}

type kitSavedCmd struct {
	ID string `arg:"" name:"id" help:"The kit's id, which is in its first line."`
}

func (c *kitSavedCmd) Run(g *globals) error {
	return change(g, apiv1.MarkKitSaved, api.KitID{ID: c.ID}, c.ID, "recovery kit %s counts as saved")
}

type kitRemoveCmd struct {
	yesFlag
	ID string `arg:"" name:"id" help:"The kit's id, which is in its first line."`
}

func (c *kitRemoveCmd) Run(g *globals) error {
	w, err := postConfirmed(g, c.yesFlag, apiv1.RevokeKit, api.KitID{ID: c.ID})
	if err != nil {
		return err
	}
	return g.out.done(struct {
		api.Named
		api.Warned
	}{api.Named{Name: c.ID}, w}, "recovery kit %s is revoked; if others may have it, change the keys of your buckets, too", c.ID)
}

type kitListCmd struct{}

func (c *kitListCmd) Run(g *globals) error {
	return report(g, apiv1.ListKits, api.Empty{}, func(w io.Writer, v api.Kits) {
		var t [][]any
		for _, k := range v.Kits {
			saved := "no"
			if k.Saved != nil {
				saved = when(*k.Saved)
			}
			t = append(t, []any{k.ID, when(k.Created), saved, inert.Lines(inert.Line(cmp.Or(k.Lacks, "up to date")))})
		}
		if len(t) > 0 {
			rows(w, []any{"ID", "MADE", "SAVED", "STATE"}, t)
		}
		inert.Fprintf(w, "%s\n", v.Outlook)
		printKitReminder(w, &api.KitReminder{State: v.State, Reminder: v.Reminder})
	})
}

// printKitReminder prints nothing for a nil reminder, or once a kit is saved.
func printKitReminder(w io.Writer, k *api.KitReminder) {
	if k != nil && k.Reminder != "" {
		inert.Fprintf(w, "reminder: %s\n", k.Reminder)
	}
}
