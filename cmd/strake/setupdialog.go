package main

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// setupDialog is the interactive set-up on a terminal. It repeats a question if the server refuses the answer.
type setupDialog struct {
	*setupSteps
	in *bufio.Reader
	// ended is set at the end of the input or after an interrupt. From then on every question gets an empty answer and
	// no default applies, so that nothing changes without the user.
	ended error
}

func newSetupDialog(s *setupSteps, in io.Reader) *setupDialog {
	return &setupDialog{setupSteps: s, in: bufio.NewReader(in)}
}

func (d *setupDialog) run() error {
	st, err := d.state()
	if err != nil {
		return err
	}
	d.printLine("Each step takes effect at once. You can stop with Ctrl-C, and run 'strake setup' again later.\n")
	if !st.Finished && !hasScreen() && d.confirm("Go on in the browser of another computer? This opens the server to the local network, with HTTPS.", false) {
		if err := d.network(); err != nil {
			return err
		}
		return d.link()
	}
	printSetupDrives(d.w, &st)
	steps := []func() error{
		d.askDisks, d.askNAS, func() error { return d.askBucket(&st) }, d.askCopies,
		d.askSnapshots, d.askNetwork, d.askPeople, d.askAlerts, func() error { return d.askKit(&st) },
	}
	if st.UnavailableReason != "" {
		d.printLine("%s", st.UnavailableReason)
		// Skip the disks, the NAS and the copies.
		steps = slices.Concat(steps[2:3], steps[4:])
	}
	for _, step := range steps {
		if d.ended != nil {
			break
		}
		if err := step(); err != nil {
			return err
		}
	}
	if d.ended != nil {
		return d.ended
	}
	return d.finish()
}

// finish prints which failures the store survives and how the first person connects, and marks the set-up as finished.
func (d *setupDialog) finish() error {
	s, err := client.Invoke(d.g.ctx, d.g.client(), apiv1.Status, api.Empty{})
	if err != nil {
		return err
	}
	st, err := d.state()
	if err != nil {
		return err
	}
	d.printLine("\nThe server is set up.")
	if s.Survival != nil {
		verdicts := s.Survival.Scenarios
		if verdicts == nil { // a server before 0.22
			verdicts = s.Survival.Verdicts
		}
		for i := range verdicts {
			d.printLine("  %s", verdictLine(&verdicts[i]))
		}
	}
	printReminders(d.w, &s)
	if len(st.People) > 0 {
		d.printLine("'strake pair %s' connects a laptop of %[1]s, and 'strake console' opens the console.", st.People[0])
	} else {
		d.printLine("'strake setup --person NAME' adds a person whose laptop can connect, and 'strake console' opens the console.")
	}
	if runtime.GOOS == "linux" {
		d.printLine("'sudo strake samba enable' gives Windows and Macs a network drive, with Previous Versions. Add '--time-machine 1TiB' to back up Macs.")
	}
	return d.mark(api.SetupMark{Finished: new(true)})
}

// hasScreen guesses whether a browser can be opened where this command runs.
func hasScreen() bool {
	if os.Getenv("SSH_CONNECTION") != "" {
		return false
	}
	return runtime.GOOS != "linux" || os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
}

// ask prints a prompt and returns the trimmed reply.
func (d *setupDialog) ask(format string, args ...any) string {
	if d.ended != nil {
		return ""
	}
	inert.Fprintf(d.w, format+" ", args...)
	type answer struct {
		line string
		err  error
	}
	got := make(chan answer, 1)
	go func() { // a read from a terminal cannot be interrupted
		line, err := d.in.ReadString('\n')
		got <- answer{line, err}
	}()
	select {
	case a := <-got:
		if a.err == nil {
			return strings.TrimSpace(a.line)
		}
		d.ended = fsapi.Errorf(fsapi.Interrupted, "the input has ended: 'strake setup' goes on from here")
	case <-d.g.ctx.Done():
		d.ended = d.g.ctx.Err()
	}
	d.printLine("")
	return ""
}

func (d *setupDialog) confirm(question string, usual bool) bool {
	for {
		switch strings.ToLower(d.ask("%s %s", question, map[bool]string{true: "[Y/n]", false: "[y/N]"}[usual])) {
		case "":
			return usual && d.ended == nil
		case "y", "yes":
			return true
		case "n", "no":
			return false
		}
		d.printLine("Type y or n.")
	}
}

// choose prompts for a number from 1 to n. It returns the zero-based index, or -1 for an empty reply.
func (d *setupDialog) choose(question string, n int) int {
	for {
		text := d.ask("%s", question)
		if i, err := strconv.Atoi(text); text == "" || err == nil && i >= 1 && i <= n {
			return i - 1
		}
		d.printLine("Type a number from 1 to %d.", n)
	}
}

// accepted reports whether a step succeeded, and otherwise prints its error.
func (d *setupDialog) accepted(err error) bool {
	if d.g.ctx.Err() != nil {
		d.ended = d.g.ctx.Err()
	} else if err != nil {
		d.printLine("That did not work: %v%s", err, noteText(api.ReportOf(err).Text()))
	}
	return err == nil
}

func (d *setupDialog) askDisks() error {
	disks, err := d.disks()
	if err != nil {
		return err
	}
	d.printLine("\nDisks")
	printDisks(d.w, disks)
	for {
		path := d.ask("Store files on (a number or a folder; Enter to go on):")
		if path == "" {
			return nil
		}
		if i, err := strconv.Atoi(path); err == nil {
			if i < 1 || i > len(disks) {
				d.printLine("There is no disk %d.", i)
				continue
			}
			path = cmp.Or(disks[i-1].Path, disks[i-1].Mount)
		}
		d.accepted(d.folder(path, false))
	}
}

func (d *setupDialog) askNAS() error {
	st, err := d.state()
	if err != nil {
		return err
	}
	which := "a"
	if slices.ContainsFunc(st.Drives, func(d api.SetupDrive) bool { return d.Kind == api.SetupDriveNAS }) {
		which = "another"
	}
	d.printLine("\nNAS")
	for {
		path := d.ask("Folder at which %s NAS is mounted (Enter for none):", which)
		if path == "" || d.accepted(d.folder(path, true)) {
			return nil
		}
	}
}

func (d *setupDialog) askBucket(st *api.Setup) error {
	d.printLine("\nBucket: an encrypted copy outside the house")
	for i, p := range st.Providers {
		d.printLine("%3d  %s", i+1, p.Name)
	}
	for {
		i := d.choose("Provider (Enter to go on):", len(st.Providers))
		if i < 0 || d.fillBucket(&st.Providers[i]) {
			return nil
		}
	}
}

// fillBucket asks for the fields of a provider, and then again for the one at fault. It reports whether
// the bucket was added; an empty answer to a required field gives up.
func (d *setupDialog) fillBucket(p *api.Provider) bool {
	d.printLine("%s", p.Hint)
	req := api.SetupBucket{Provider: p.ID}
	values := map[string]*string{
		"endpoint": &req.Endpoint, "region": &req.Region, "account": &req.Account, "bucket": &req.Bucket,
		"prefix": &req.Prefix, "access_key": &req.AccessKey, "secret_key": &req.SecretKey,
	}
	for fields := p.Fields; len(fields) > 0; {
		for _, f := range fields {
			text := d.askField(f)
			if text == "" && f.Required || d.ended != nil {
				d.printLine("The bucket was not added.")
				return false
			}
			if value := values[f.Name]; value != nil {
				*value = text
			}
		}
		d.printLine("Testing the bucket…")
		err := d.bucket(req)
		if d.accepted(err) {
			return true
		}
		fields = slices.DeleteFunc(slices.Clone(p.Fields), func(f api.ProviderField) bool { return f.Name != fsapi.FieldOf(err) })
	}
	return false
}

func (d *setupDialog) askField(f api.ProviderField) string {
	switch {
	case f.Secret && d.ended == nil:
		secret, err := readPassword("", inert.Line(f.Label)+" (not shown): ", "--secret-key-file")
		d.accepted(err)
		return secret
	case f.Placeholder != "" && f.Required:
		return d.ask("%s (as in %s):", f.Label, f.Placeholder)
	case f.Placeholder != "":
		return d.ask("%s [%s]:", f.Label, f.Placeholder)
	}
	return d.ask("%s:", f.Label)
}

// firstLayouts is how many proposals the dialog shows until the user asks for the rest.
const firstLayouts = 3

func (d *setupDialog) askCopies() error {
	d.printLine("\nCopies")
	l, err := d.proposals(false)
	if errors.Is(err, fsapi.Busy) {
		d.accepted(err)
		return nil
	}
	keep := err == nil && l.LeaveSystemDisk != "" && !d.confirm(l.LeaveSystemDisk, true)
	if keep {
		l, err = d.proposals(true)
	}
	if err != nil || len(l.Proposals) == 0 || d.ended != nil {
		return err
	}
	st, err := d.state()
	if err != nil {
		return err
	}
	usual := 0 // the recommended one, unless the owner has chosen before: Enter must not undo that
	if !st.Show || slices.Contains(st.DoneSteps, api.StepCopies) {
		usual = slices.IndexFunc(l.Proposals, func(p api.Proposal) bool { return p.Current })
	}
	shown := len(l.Proposals)
	if shown > firstLayouts && usual < firstLayouts {
		shown = firstLayouts
	}
	printProposals(d.w, &l, shown)
	for {
		question := "Your choice [" + strconv.Itoa(usual+1) + "]:"
		if usual < 0 {
			question = "Your choice (Enter keeps copies=" + st.Copies + "):"
		}
		i := d.choose(question, min(shown+1, len(l.Proposals)))
		if i == shown {
			shown = len(l.Proposals)
			printProposals(d.w, &l, shown)
			continue
		}
		if i < 0 {
			i = usual
		}
		if i < 0 || d.ended != nil || d.accepted(d.copies(api.ProposalChoice{ID: l.Proposals[i].ID, KeepSystemDisk: keep})) {
			return nil
		}
		usual = -1
	}
}

func (d *setupDialog) askSnapshots() error {
	st, err := d.state()
	if err != nil || st.Schedule != nil {
		return err
	}
	d.printLine("\nSnapshots: they bring back what you have overwritten, or what ransomware has encrypted")
	if d.confirm("Take one every hour?", !slices.Contains(st.Declined, api.RemindSnapshots)) {
		d.accepted(setupStep(d.setupSteps, apiv1.SetupSnapshots, api.Empty{}))
	}
	return nil
}

func (d *setupDialog) askAlerts() error {
	st, err := d.state()
	if err != nil {
		return err
	}
	d.printLine("\nAlerts: a message when a disk dies or space runs short")
	if len(st.Alerts) > 0 {
		d.printLine("They go to %s.", strings.Join(st.Alerts, " and "))
	}
	for {
		to := d.ask("E-mail address, or URL of a webhook such as https://ntfy.sh/YOUR-TOPIC (Enter to go on):")
		req := api.SetupAlerts{URL: to}
		if strings.Contains(to, "@") && !strings.Contains(to, "://") {
			req = api.SetupAlerts{Email: to, Server: d.ask("Mail server (as in smtp.example.org):"), User: d.ask("User name there (Enter for none):")}
		}
		if to == "" || d.ended != nil {
			return nil
		}
		if req.User != "" {
			if req.Password, err = smtpPassword(""); !d.accepted(err) {
				continue
			}
		}
		d.printLine("Sending a test message…")
		if d.accepted(d.alerts(req)) {
			return nil
		}
	}
}

func (d *setupDialog) askNetwork() error {
	d.printLine("\nNetwork")
	n, err := client.Invoke(d.g.ctx, d.g.client(), apiv1.ShowNetwork, api.Empty{})
	switch {
	case err != nil:
		return err
	case n.Open || len(n.Obstacles) > 0:
		printNetwork(d.w, n)
	case d.confirm("Open the server to the local network, with HTTPS? Other devices need that.", true):
		d.accepted(d.network())
	}
	return nil
}

func (d *setupDialog) askPeople() error {
	d.printLine("\nPeople: each gets a password and a private folder, and all share a family folder")
	for {
		name := d.ask("Name of a person, yours first (Enter to go on):")
		if name == "" {
			return nil
		}
		password, err := personPassword("", name)
		if d.accepted(err) && d.accepted(d.person(name, password)) {
			d.accepted(setupStep(d.setupSteps, apiv1.SetupFamily, api.Empty{}))
		}
	}
}

func (d *setupDialog) askKit(st *api.Setup) error {
	d.warnOfTheft()
	d.printLine("\nRecovery kit: everything that you need when this machine is gone")
	for usual := !slices.Contains(st.DoneSteps, api.StepKit); d.confirm("Make a kit now?", usual); usual = false {
		file := d.ask("File to save it in (Enter for one in this folder):")
		if d.ended != nil || d.accepted(d.kit(file)) {
			break
		}
	}
	return nil
}
