package blob_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Data that was acknowledged with several copies, and is stored anew since
// another file shares it that asks for something else, has as many there before
// its record follows: what the other file writes at once may be less.
func TestSharedDataStaysAsSafe(t *testing.T) {
	safe := []policy.Copy{{Tier: "hot", Replicas: 3}}
	for name, other := range map[string][]policy.Copy{
		"the same tier": {{Tier: "hot", Replicas: 1}, {Tier: "cold", Replicas: 1}},
		"another tier":  {{Tier: "cold", Replicas: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, fsapi.CipherAES256GCM, 5, nil)
			r.drives[4].With("cold", "far")
			data := bytesOf(1, 2<<20, "random")
			c := class(3, "none", policy.Chunking{Fixed: 65536})
			c.Copies = safe
			r.store(t, c, blob.Segment, data)
			c.Copies, c.AckRemote = other, true // another write would refer to the three replicas
			st := r.store(t, c, blob.Segment, data)
			if len(st.Moves) == 0 {
				t.Fatal("nothing moved")
			}
			for _, s := range st.Segments {
				hot := s.FindCopy(safe[0])
				if hot == nil || hot.Count() < safe[0].Replicas {
					t.Errorf("segment %v is recorded with %+v", s.ID, s.Copies)
				}
				for i := range s.Copies {
					for n := range s.Copies[i].Drives {
						if err := r.VerifyPart(t.Context(), &s, &s.Copies[i], n); err != nil {
							t.Error(err)
						}
					}
				}
			}
		})
	}
}

// Drives of two tiers share a disk, so a rebalance must not bring both copies together.
func TestMoveLowers(t *testing.T) {
	set := sharedDisks{disks: []string{1: "a", 2: "b", 3: "b", 4: "c"}}
	copies := []fsapi.Placement{{Tier: "hot", Drives: []fsapi.DriveID{1}}, {Tier: "warm", Drives: []fsapi.DriveID{2}}}
	if !blob.MoveLowers(set, copies, 1, 3) || blob.MoveLowers(set, copies, 1, 4) {
		t.Error("only the move to disk b lowers what survives")
	}
}

type sharedDisks struct {
	blob.DriveStates
	disks []string // by drive
}

func (sharedDisks) Drive(id fsapi.DriveID) (drive.Drive, error) { return blobtest.NewDrive(id), nil }

func (s sharedDisks) WithDiskGroup(i drive.Info) drive.Info {
	i.Disk = s.disks[i.ID]
	return i
}
