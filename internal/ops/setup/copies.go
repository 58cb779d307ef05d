package setup

import (
	"cmp"
	"context"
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

// offer holds the proposals, and the evacuation of the system disk that they assume.
type offer struct {
	api.Proposals
	evacuate string // drive to evacuate, or "" for none
}

// offer computes the proposals for the default volume. Unless keepSystemDisk is set, they leave out the drive on
// the system disk if its data fits on the others. It returns fsapi.Busy while a writable drive is unreachable.
func (g *Guide) offer(ctx context.Context, keepSystemDisk bool) (o offer, err error) {
	if err := g.checkSupported(); err != nil {
		return o, err
	}
	policies, err := g.o.Policies(ctx)
	if err != nil {
		return o, err
	}
	current := g.currentCopies(policies)
	others := slices.DeleteFunc(policies, g.isDefault)
	p := plan(slices.DeleteFunc(g.describeDrives(ctx), func(d driveInfo) bool { return !d.writable }))
	if i := slices.IndexFunc(p, func(d driveInfo) bool { return !d.open }); i >= 0 { // its failure domain is unknown
		return o, fsapi.Errorf(fsapi.Busy, "drive %s cannot be reached, so copies cannot be planned: "+
			"bring it back, or remove it (%s says what is wrong)", p[i].name, shell.Inline("strake drive show %s", p[i].name))
	}
	usage, stored, err := drives.Held(ctx, g.o.Drives)
	if err != nil {
		return o, err
	}
	for i := range p {
		p[i].reusable = usage[p[i].id].Evictable.Bytes
		if len(others) == 0 { // with other policies, the share of the default volume is unknown
			p[i].reusable = usage[p[i].id].Parts.Bytes
			p[i].stored = stored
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
		o.Note += " Volumes and folders with copies of their own keep theirs."
	}
	return o, nil
}

// fitsOn reports whether the data of the named drive fits on the drives of the same tier in rest.
func (g *Guide) fitsOn(ctx context.Context, name string, rest plan) bool {
	d, err := g.o.Admin.ShowDrive(ctx, api.Named{Name: name})
	room := rest.tierSize(d.Tier)
	for _, other := range rest.on(d.Tier) {
		room -= other.reusable
	}
	return err == nil && d.Bytes <= room
}

func (g *Guide) listProposals(ctx context.Context, req api.ProposalsReq) (api.Proposals, error) {
	o, err := g.offer(ctx, req.KeepSystemDisk)
	return o.Proposals, err
}

// unusedNote returns advice for a new drive if the owner has already chosen a policy that does not use its tier.
func (g *Guide) unusedNote(ctx context.Context, tier string) string {
	p, _ := g.progress(ctx) // the note is only advice
	policies, err := g.o.Policies(ctx)
	chosen := p.Finished || slices.Contains(p.Done, api.StepCopies)
	if err != nil || g.checkSupported() != nil || !chosen || strings.Contains(g.currentCopies(policies), tier+":") {
		return ""
	}
	return "It gets files once you choose the copies again: in the step Copies, or with 'strake setup --copies recommended'."
}

// metadataTimeout bounds how long the user waits for metadata copies, which are also made in the background.
const metadataTimeout = 10 * time.Second

// copyMetadata copies the metadata to new drives at once. Otherwise status would, for a few seconds, warn of a
// risk that the guide has just declared gone.
func (g *Guide) copyMetadata(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	_ = g.o.Admin.CopyMetadata(ctx) // retried in the background; status reports a persistent failure
}

// applyProposal sets the chosen storage policy. It also schedules snapshots if the request asks for them, which
// the recommended proposal does by default.
func (g *Guide) applyProposal(ctx context.Context, req api.ProposalChoice) (out api.ProposalApplied, err error) {
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	p, err := g.progress(ctx)
	if err != nil {
		return out, err
	}
	req.ID = strings.TrimPrefix(strings.ToLower(strings.TrimSpace(req.ID)), "copies=")
	if typed, err := policy.Parse("copies=" + req.ID); err == nil && !strings.Contains(typed.String(), " ") { // canonicalize, if only copies are given
		req.ID = policy.Copies(typed.Copies).String()
	}
	recommended := req.ID == api.RecommendedProposal
	snapshots := recommended && !slices.Contains(p.Declined, api.RemindSnapshots)
	if req.Snapshots != nil {
		snapshots = *req.Snapshots
	}
	if why := g.checkSupported(); why != nil && recommended && snapshots {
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

// setCopies sets the policy and then evacuates the system disk. The policy can be met with or without that drive,
// so a failure between the two steps leaves a sound store, and the call can be repeated.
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
	out.Proposal.Current, out.Note = true, problem.Lines(set.Note, set.Warning, others)
	// The drive is not removed. It goes on getting the metadata, so that 'strake fsck --rebuild' finds
	// a current copy in the data directory, and in that copy the other drives.
	if o.evacuate != "" {
		if _, err := g.o.Admin.EvacuateDrive(ctx, api.Named{Name: o.evacuate}); err != nil {
			return out, fsapi.Errorf(fsapi.KindOf(err), "the copies are set, but files are still on the system disk: try again (%w)", err)
		}
		out.Note = problem.Lines(out.Note,
			"Files move off the system disk in the background. Drive "+o.evacuate+" keeps only the list of files, users and settings.")
	}
	g.markDone(ctx, api.StepCopies)
	return out, nil
}
