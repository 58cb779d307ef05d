package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type setupCmd struct {
	Disk []string `help:"Store files in this folder of the server. At a mount point, or among other files, a folder 'strake' is made. Repeatable." placeholder:"PATH" sep:"none"`
	NAS  []string `name:"nas" help:"Keep copies in this folder of a mounted NAS. Repeatable." placeholder:"PATH" sep:"none"`

	Provider string `help:"Add a bucket of this provider: b2, aws, r2, wasabi, hetzner, gcs, azure, or s3 for any other." placeholder:"NAME"`
	Bucket   string `help:"Name of the bucket, which must exist." placeholder:"NAME"`
	Endpoint string `help:"Address of the service, for the provider s3." placeholder:"URL"`
	Region   string `help:"Region of the bucket." placeholder:"NAME"`
	Account  string `help:"Account ID for r2, storage account for azure." placeholder:"NAME"`
	Prefix   string `help:"Folder in the bucket (default: strake)." placeholder:"NAME"`
	bucketKeyFlags

	Copies         string `help:"Apply this proposal of copies, or 'recommended', which also turns on --snapshots." placeholder:"ID"`
	KeepSystemDisk bool   `help:"With --copies: leave files on the system disk, although there are other disks."`
	Snapshots      *bool  `help:"Take hourly snapshots that no paired client can delete. The oldest are removed early when space runs short. An existing schedule is protected, and otherwise unchanged." negatable:""`
	Network        bool   `help:"Open the server to the local network, with HTTPS."`
	Person         string `help:"Create a person with a private folder, unless there is one of this name. The first time, also create the shared folder /family." placeholder:"NAME"`
	PasswordFile   string `help:"File that holds the person's password, where it cannot be asked for." type:"path" placeholder:"FILE"`
	NoFamilyFolder bool   `help:"With --person: make no folder /family."`

	AlertURL         string `name:"alert-url" help:"Send alerts to this webhook, such as one of ntfy, Slack or Gotify. It must accept a test message." placeholder:"URL"`
	AlertFormat      string `help:"Format of the webhook: json, ntfy or slack (default: what its host suggests)." placeholder:"NAME"`
	AlertEmail       string `help:"Send alerts to these addresses, separated by commas. The mail server must accept a test message." placeholder:"ADDRESS"`
	SMTPServer       string `name:"smtp-server" help:"Mail server: smtps://HOST, or smtp://HOST for STARTTLS." placeholder:"HOST"`
	SMTPUser         string `name:"smtp-user" help:"User name at the mail server." placeholder:"NAME"`
	SMTPPasswordFile string `name:"smtp-password-file" help:"File that holds that user's password, where it cannot be asked for. The server stores it encrypted." type:"path" placeholder:"FILE"`
	SMTPFrom         string `name:"smtp-from" help:"Address of the sender (default: the user, or the first recipient)." placeholder:"ADDRESS"`

	Decline []string `help:"Stop 'strake status' from reminding you of snapshots, alerts, a second copy (copies) or a recovery kit (kit). Repeatable." enum:"snapshots,alerts,copies,kit" placeholder:"NAME"`
	Kit     string   `help:"Save a recovery kit in this file, which finishes the set-up." type:"path" placeholder:"FILE"`
	Browser bool     `help:"Open the server to the local network, and print a link to go on in a browser."`
	Show    bool     `help:"Ask nothing, and list the disks, the drives and the proposals of copies."`
	yesFlag
}

// Help implements kong.HelpProvider.
func (*setupCmd) Help() string {
	return "Without flags, on a terminal, it asks step by step. With flags it asks only for secrets, and takes the steps in the order of the flags below. " +
		"Every step can be repeated. The server must be running."
}

func (c *setupCmd) Run(g *globals) error {
	s := &setupSteps{g: g, w: g.out.w, yes: c.yesFlag}
	if g.JSON {
		s.w = io.Discard
	}
	steps, err := c.steps(s)
	if err != nil {
		return err
	}
	if len(steps) == 0 && !c.Show && !g.JSON && term.IsTerminal(int(os.Stdin.Fd())) {
		return newSetupDialog(s, os.Stdin).run()
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return withFlagName(err)
		}
	}
	if len(steps) == 0 || c.Show || g.JSON {
		return s.overview(c.KeepSystemDisk)
	}
	return nil
}

// steps returns the set-up steps that the flags select, in order. It reads all secrets before any step runs, so
// that a missing file changes nothing.
func (c *setupCmd) steps(s *setupSteps) (steps []func() error, err error) {
	add := func(asked bool, step func() error) {
		if asked {
			steps = append(steps, step)
		}
	}
	for i, path := range slices.Concat(c.Disk, c.NAS) {
		add(true, func() error { return s.folder(path, i >= len(c.Disk)) })
	}
	bucket := api.SetupBucket{
		Provider: c.Provider, Endpoint: c.Endpoint, Region: c.Region, Account: c.Account,
		Bucket: c.Bucket, Prefix: c.Prefix, AccessKey: c.AccessKey,
	}
	if bucket != (api.SetupBucket{}) || c.SecretKeyFile != "" {
		if c.Provider == "" || c.Bucket == "" {
			return nil, fsapi.Errorf(fsapi.Invalid, "a bucket needs --provider and --bucket ('strake help setup' lists the providers)")
		}
		if bucket.SecretKey, err = c.secret(); err != nil {
			return nil, err
		}
		add(true, func() error { return s.bucket(bucket) })
	}
	choice := api.ProposalChoice{ID: c.Copies, KeepSystemDisk: c.KeepSystemDisk}
	snapshots := c.Snapshots != nil && *c.Snapshots
	if c.Snapshots != nil && !snapshots && c.Copies == "" {
		return nil, fsapi.Errorf(fsapi.Invalid,
			"--no-snapshots goes with --copies: 'strake snapshot schedule unset' ends a schedule, and --decline snapshots the reminder")
	}
	if c.Snapshots != nil || slices.Contains(c.Decline, api.RemindSnapshots) {
		choice.Snapshots = new(false) // they are a step of their own, or unwanted
	}
	add(c.Copies != "", func() error { return s.copies(choice) })
	add(snapshots, func() error { return setupStep(s, apiv1.SetupSnapshots, api.Empty{}) })
	add(c.Network || c.Browser, s.network)
	var password string
	if c.Person == "" && c.PasswordFile != "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "--password-file needs --person, too")
	} else if c.Person != "" {
		if password, err = personPassword(c.PasswordFile, c.Person); err != nil {
			return nil, err
		}
	}
	add(c.Person != "", func() error { return s.person(c.Person, password) })
	add(c.Person != "" && !c.NoFamilyFolder, func() error { return setupStep(s, apiv1.SetupFamily, api.Empty{}) })
	alerts, err := c.alerts()
	if err != nil {
		return nil, err
	}
	for _, req := range alerts {
		add(true, func() error { return s.alerts(req) })
	}
	for _, kind := range c.Decline {
		add(true, func() error { return s.decline(kind) })
	}
	add(c.Kit != "", func() error { s.warnOfTheft(); return s.kit(c.Kit) })
	add(c.Browser, s.link)
	return steps, nil
}

// alerts returns the receivers that the flags name.
func (c *setupCmd) alerts() (list []api.SetupAlerts, err error) {
	switch {
	case c.AlertURL == "" && c.AlertFormat != "":
		return nil, fsapi.Errorf(fsapi.Invalid, "--alert-format needs --alert-url, too")
	case (c.AlertEmail == "") != (c.SMTPServer == ""), c.AlertEmail == "" && c.SMTPUser+c.SMTPFrom != "":
		return nil, fsapi.Errorf(fsapi.Invalid, "alerts by e-mail need --alert-email and --smtp-server")
	case c.SMTPUser == "" && c.SMTPPasswordFile != "":
		return nil, fsapi.Errorf(fsapi.Invalid, "--smtp-password-file needs --smtp-user, too")
	case c.AlertURL != "":
		list = append(list, api.SetupAlerts{URL: c.AlertURL, Format: c.AlertFormat})
	}
	mail := api.SetupAlerts{Email: c.AlertEmail, Server: c.SMTPServer, User: c.SMTPUser, From: c.SMTPFrom}
	if mail.User != "" {
		mail.Password, err = smtpPassword(c.SMTPPasswordFile)
	}
	if mail.Email != "" {
		list = append(list, mail)
	}
	return list, err
}

func smtpPassword(file string) (string, error) {
	return readPassword(file, "Password at the mail server (not shown): ", "--smtp-password-file")
}

// withFlagName prefixes an error about a request field with the corresponding flag.
func withFlagName(err error) error {
	switch field := fsapi.FieldOf(err); field {
	case "provider", "bucket", "endpoint", "region", "account", "prefix", "access_key", "smtp_server", "smtp_user":
		return fsapi.Wrap(fsapi.KindOf(err), err, "--"+strings.ReplaceAll(field, "_", "-"))
	case "url", "format", "email":
		return fsapi.Wrap(fsapi.KindOf(err), err, "--alert-"+field)
	case "id":
		return fsapi.Wrap(fsapi.KindOf(err), err, "--copies")
	}
	return err
}

// personPassword reads a new password from a file, or asks for it.
func personPassword(file, name string) (string, error) {
	return choosePassword(file, "Password for "+printable(name))
}

// setupSteps sends the request for each set-up step and prints its result. The flags and the dialog share it.
type setupSteps struct {
	g   *globals
	w   io.Writer
	yes yesFlag
}

func (s *setupSteps) printLine(format string, args ...any) { inert.Fprintf(s.w, format+"\n", args...) }

func (s *setupSteps) state() (api.Setup, error) {
	return client.Invoke(s.g.ctx, s.g.client(), apiv1.ShowSetup, api.Empty{})
}

func (s *setupSteps) mark(m api.SetupMark) error {
	_, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.MarkSetup, m)
	return err
}

func (s *setupSteps) disks() ([]api.Disk, error) {
	l, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.ListDisks, api.Empty{})
	return l.Disks, err
}

func (s *setupSteps) proposals(keepSystemDisk bool) (api.Proposals, error) {
	return client.Invoke(s.g.ctx, s.g.client(), apiv1.ListProposals, api.ProposalsReq{KeepSystemDisk: keepSystemDisk})
}

func (s *setupSteps) folder(path string, nas bool) (err error) {
	// The address of a network share goes to the server unchanged, which explains how to mount it.
	if !strings.Contains(path, ":") && !strings.HasPrefix(path, `\\`) && !strings.HasPrefix(path, "/") {
		if path, err = drivePath(path); err != nil {
			return err
		}
	}
	d, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.SetupFolder, api.SetupFolder{Path: path, NAS: nas})
	if err == nil {
		s.printLine("Drive %s is at %s, with %s free beyond its reserve.%s", d.Name, d.Location, size(d.AvailBytes), noteText(d.Note))
	}
	return err
}

func (s *setupSteps) bucket(req api.SetupBucket) error {
	d, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.SetupBucket, req)
	if err == nil {
		s.printLine("The bucket works, and is drive %s. Its keys are stored encrypted.%s%s", d.Name, noteText(d.Note), noteText(d.Report.Text()))
	}
	return err
}

func (s *setupSteps) copies(req api.ProposalChoice) error {
	a, err := postConfirmed(s.g, s.yes, apiv1.ApplyProposal, req)
	switch {
	case err != nil:
	case a.Proposal.ID == "":
		s.printLine("%s", inert.Lines(a.Note))
	default:
		s.printLine("Copies: %s (%s).\n%s%s", a.Proposal.Title, a.Proposal.ID, a.Proposal.SurvivesText, noteText(a.Note))
	}
	return err
}

// setupStep takes a step whose route answers with api.SetupDone.
func setupStep[Req any](s *setupSteps, route apiv1.JSON[Req, api.SetupDone], req Req) error {
	done, err := client.Invoke(s.g.ctx, s.g.client(), route, req)
	if done.Note != "" {
		s.printLine("%s", inert.Lines(done.Note))
	}
	return err
}

func (s *setupSteps) alerts(req api.SetupAlerts) error {
	if err := setupStep(s, apiv1.SetupAlerts, req); err != nil {
		return err
	}
	return s.mark(api.SetupMark{Step: api.StepAlerts})
}

func (s *setupSteps) decline(kind string) error {
	err := s.mark(api.SetupMark{Decline: kind})
	if err == nil {
		s.printLine("'strake status' no longer reminds you of %s.", cmp.Or(map[string]string{api.RemindCopies: "a second copy", api.RemindKit: "a recovery kit"}[kind], kind))
	}
	return err
}

func (s *setupSteps) network() error {
	n, err := postConfirmed(s.g, s.yes, apiv1.SetNetwork, api.NetworkChange{Open: true})
	if err != nil {
		return err
	}
	printNetwork(s.w, n)
	return s.mark(api.SetupMark{Step: api.StepNetwork})
}

func (s *setupSteps) link() error {
	l, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.CreateConsoleLink, api.Empty{})
	if err != nil {
		return err
	}
	s.printLine("\nOpen this link in a browser to go on. It signs you in once, until %s:\n\n  %s", when(l.Expires), l.URL)
	for _, other := range l.OtherURLs {
		s.printLine("  or %s", other)
	}
	return nil
}

func (s *setupSteps) person(name, password string) error {
	p, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.AddPerson, api.PersonAdd{Name: name, Password: password})
	switch {
	case errors.Is(err, fsapi.Exist):
		s.printLine("Nothing was changed for %s: %v", name, err)
	case err != nil:
		return err
	default:
		s.printLine("%s can sign in now, and has the private folder %s.", p.Name, p.HomeDir)
	}
	return s.mark(api.SetupMark{Step: api.StepPeople})
}

func (s *setupSteps) kit(file string) error {
	quiet := *s.g // with --json, the overview is the only document
	quiet.out = &printer{w: s.w, raw: s.w}
	if err := offerKit(&quiet, file); err != nil {
		return err
	}
	return s.mark(api.SetupMark{Step: api.StepKit, Finished: new(true)})
}

// warnOfTheft prints a warning if the store's password is on the server's disk.
func (s *setupSteps) warnOfTheft() {
	if keys, err := client.Invoke(s.g.ctx, s.g.client(), apiv1.ListKeys, api.Empty{}); err == nil && keys.Password == api.PasswordOnDisk {
		s.printLine("\n" + passwordOnDisk)
	}
}

// setupOverview is the JSON output of 'strake setup'.
type setupOverview struct {
	api.Setup
	api.Proposals
	Disks []api.Disk `json:"disks"`
}

func (s *setupSteps) overview(keepSystemDisk bool) (err error) {
	var o setupOverview
	if o.Setup, err = s.state(); err != nil {
		return err
	}
	if o.UnavailableReason == "" {
		if o.Disks, err = s.disks(); err != nil {
			return err
		}
		if o.Proposals, err = s.proposals(keepSystemDisk); errors.Is(err, fsapi.Busy) {
			o.Note = err.Error()
		} else if err != nil {
			return err
		}
	}
	return s.g.out.value(o, func(w io.Writer) {
		printSetupDrives(w, &o.Setup)
		if o.UnavailableReason != "" {
			s.printLine("%s", o.UnavailableReason)
			return
		}
		fmt.Fprintln(w, "\nDisks of the server:")
		printDisks(w, o.Disks)
		fmt.Fprintln(w, "\nCopies:")
		printProposals(w, &o.Proposals, len(o.Proposals.Proposals))
		if o.LeaveSystemDisk != "" && !keepSystemDisk {
			s.printLine("%s --copies does that, unless --keep-system-disk is given.", o.LeaveSystemDisk)
		}
	})
}

func printSetupDrives(w io.Writer, st *api.Setup) {
	var t [][]any
	for _, d := range st.Drives {
		free := size(d.AvailBytes)
		if d.Kind == api.SetupDriveBucket && d.AvailBytes == 0 {
			free = "-"
		}
		t = append(t, []any{d.Name, d.Kind, d.State, free, d.Location})
	}
	rows(w, []any{"DRIVE", "KIND", "STATE", "FREE", "WHERE"}, t)
	if st.SystemDiskWarning != "" {
		inert.Fprintf(w, "%s\n", st.SystemDiskWarning)
	}
}

func printDisks(w io.Writer, disks []api.Disk) {
	for i, d := range disks {
		line := fmt.Sprintf("%s free of %s, %s, %s", size(d.AvailBytes), size(d.TotalBytes), d.Kind, d.Source)
		if d.Drive != "" {
			line += ", has drive " + d.Drive
		}
		inert.Fprintf(w, "%3d  %s  (%s)\n", i+1, d.Mount, line)
		printIndented(w, d.Note, d.Problem)
	}
}

// printProposals prints the first n proposals.
func printProposals(w io.Writer, l *api.Proposals, n int) {
	for i, p := range l.Proposals[:n] {
		marks := p.ID
		if p.Recommended {
			marks += ", recommended"
		}
		if p.Current {
			marks += ", in use"
		}
		inert.Fprintf(w, "%3d  %s  (%s)\n", i+1, p.Title, marks)
		printIndented(w, p.SurvivesText, p.Space, p.Cost)
	}
	if rest := len(l.Proposals) - n; rest > 0 {
		fmt.Fprintf(w, "%3d  Show %s\n", n+1, number(int64(rest), "more layout"))
	}
	inert.Fprintf(w, "%s\n", l.Note)
}

func printIndented(w io.Writer, lines ...string) {
	for _, line := range lines {
		if line != "" {
			inert.Fprintf(w, "     %s\n", line)
		}
	}
}
