package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/drives"
)

// offer is the proposals, with the move off the system disk that they count on.
type offer struct {
	api.Proposals
	evacuate string // the drive on the system disk; "": nothing moves
}

func (g *Guide) offer(ctx context.Context, keepSystemDisk bool) (o offer, err error) {
	if err := g.refusal(); err != nil {
		return o, err
	}
	policies, err := g.o.Policies(ctx)
	if err != nil {
		return o, err
	}
	current := g.currentCopies(policies)
	others := slices.DeleteFunc(policies, g.isDefault)
	p := plan(slices.DeleteFunc(g.places(ctx), func(d place) bool { return !d.writable }))
	if i := slices.IndexFunc(p, func(d place) bool { return !d.open }); i >= 0 { // which disk it is on is not known
		return o, fsapi.Errorf(fsapi.Busy, "drive %s cannot be reached, so copies cannot be planned: bring it back, or remove it (%s says what is wrong)", p[i].name, shell.Inline("strake drive show %s", p[i].name))
	}
	usage, stored, err := drives.Held(ctx, g.o.Drives)
	if err != nil {
		return o, err
	}
	for i := range p {
		if p[i].held = usage[p[i].id].Evictable.Bytes; len(others) == 0 { // else it is not known whose the data is
			p[i].held, p[i].stored = usage[p[i].id].Parts.Bytes, stored
		}
	}
	if rest, first := p.withoutSystemDisk(others); first != "" && g.fitsOn(ctx, first, rest) {
		o.LeaveSystemDisk = "Take files off the system disk: move those in drive " + first + " to the other disks, and store no new ones there."
		if !keepSystemDisk {
			p, o.evacuate = rest, first
		}
	}
	o.Proposals.Proposals, o.Note = p.proposals(current), p.note()
	if len(others) > 0 {
		o.Note += fmt.Sprintf(" The choice is for volume %s. Other volumes, and folders with copies of their own, keep theirs.", g.o.Node.Config.Volume.Name)
	}
	return o, nil
}

// fitsOn reports whether the other drives of its tier have room for what a drive holds.
func (g *Guide) fitsOn(ctx context.Context, name string, rest plan) bool {
	d, err := g.o.Admin.ShowDrive(ctx, api.Named{Name: name})
	room := rest.tierSize(d.Tier)
	for _, other := range rest.on(d.Tier) {
		room -= other.held
	}
	return err == nil && d.Bytes <= room
}

func (g *Guide) listProposals(ctx context.Context, req api.ProposalsReq) (api.Proposals, error) {
	o, err := g.offer(ctx, req.KeepSystemDisk)
	return o.Proposals, err
}

// unusedNote says how a new drive gets files, if the owner has chosen copies before and none is on its tier.
func (g *Guide) unusedNote(ctx context.Context, tier string) string {
	p, _ := g.progress(ctx) // the note is only advice
	policies, err := g.o.Policies(ctx)
	if err != nil || g.refusal() != nil || !p.Finished && !slices.Contains(p.Done, api.StepCopies) || strings.Contains(g.currentCopies(policies), tier+":") {
		return ""
	}
	return "It gets files once you choose the copies again: in the step Copies, or with 'strake setup --copies recommended'."
}

// metadataTimeout is how long a person is kept waiting for copies that are also made without them.
const metadataTimeout = 10 * time.Second

// copyMetadata gives new drives the metadata now. Otherwise status would warn of a risk, for some
// seconds, just after the guide has said that it is gone.
func (g *Guide) copyMetadata(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	_ = g.o.Admin.CopyMetadata(ctx) // it is tried again in the background, and status reports what lasts
}

// applyProposal sets the copies, and then the snapshots that come with them.
func (g *Guide) applyProposal(ctx context.Context, req api.ProposalChoice) (out api.ProposalApplied, err error) {
	g.changing.Lock()
	defer g.changing.Unlock()
	p, err := g.progress(ctx)
	if err != nil {
		return out, err
	}
	req.ID = strings.TrimPrefix(strings.ToLower(strings.TrimSpace(req.ID)), "copies=")
	if typed, err := policy.Parse("copies=" + req.ID); err == nil && !strings.Contains(typed.String(), " ") { // no other key
		req.ID = policy.Copies(typed.Copies).String()
	}
	recommended := req.ID == api.RecommendedProposal
	snapshots := recommended && !slices.Contains(p.Declined, api.RemindSnapshots)
	if req.Snapshots != nil {
		snapshots = *req.Snapshots
	}
	if why := g.refusal(); why != nil && recommended && snapshots {
		out.Note = "The copies stay as they are. " + why.Error()
	} else if out, err = g.setCopies(ctx, req); err != nil {
		return out, err
	}
	if snapshots {
		var note string
		note, err = g.startSchedule(ctx)
		out.Note = problem.Lines(out.Note, note)
	}
	if out.Proposal.ID != "" {
		g.copyMetadata(ctx)
	}
	return out, err
}

// setCopies sets the policy first: it holds with or without the first drive, so that a failure
// between the two changes leaves a sound store, and the call can be repeated.
func (g *Guide) setCopies(ctx context.Context, req api.ProposalChoice) (out api.ProposalApplied, err error) {
	o, err := g.offer(ctx, req.KeepSystemDisk)
	if err != nil {
		return out, err
	}
	ids := []string{api.RecommendedProposal}
	for _, p := range o.Proposals.Proposals {
		if ids = append(ids, p.ID); p.ID == req.ID || p.Recommended && req.ID == api.RecommendedProposal {
			out.Proposal = p
		}
	}
	if out.Proposal.ID == "" {
		return out, invalid("id", "%q is no proposal for the present drives: choose one of %s", req.ID, strings.Join(ids, "  "))
	}
	if err := g.normalize(ctx); err != nil {
		return out, err
	}
	set, err := g.o.Admin.SetPolicy(ctx, api.PolicySet{Path: "/", Policy: "copies=" + out.Proposal.ID})
	if err != nil {
		return out, fsapi.InField(cmp.Or(fsapi.FieldOf(err), "id"), err) // a request for consent is recognized by its field
	}
	others, err := g.o.Admin.WithoutCopies(ctx, out.Proposal.ID)
	if err != nil {
		return out, err
	}
	out.Proposal.Current, out.Note = true, problem.Lines(set.Note, others)
	// The drive is not removed. It goes on getting the metadata, so that 'strake fsck --rebuild' finds
	// a current copy in the data directory, and in that copy the other drives.
	if o.evacuate != "" {
		if _, err := g.o.Admin.EvacuateDrive(ctx, api.Named{Name: o.evacuate}); err != nil {
			return out, fsapi.Errorf(fsapi.KindOf(err), "the copies are set, but files are still on the system disk: try again (%w)", err)
		}
		out.Note = problem.Lines(out.Note, "Files move off the system disk in the background. Drive "+o.evacuate+" keeps only the list of files, users and settings.")
	}
	g.tick(ctx, api.StepCopies)
	return out, nil
}
