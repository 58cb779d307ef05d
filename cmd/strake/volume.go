package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/shell"
)

type volumeCmd struct {
	Create volumeCreateCmd `cmd:"" help:"Create a volume."`
	List   volumeListCmd   `cmd:"" help:"List volumes."`
	Show   volumeShowCmd   `cmd:"" help:"Show one volume."`
	Set    volumeSetCmd    `cmd:"" help:"Change a volume's name, policy, quota or Unicode normalization."`
	Move   volumeMoveCmd   `cmd:"" group:"In a cluster:" help:"Move a volume to another metadata group while it is in use."`
	Remove volumeRemoveCmd `cmd:"" help:"Remove a volume with everything in it."`
}

type volumeCreateCmd struct {
	Name        string   `arg:"" help:"Name of the volume."`
	Cipher      *string  `help:"aes-256-gcm, xchacha20-poly1305, none, or auto for the faster cipher on the server (default: the setting volume.cipher)." enum:"auto,aes-256-gcm,xchacha20-poly1305,none" placeholder:"NAME"`
	Hash        string   `help:"Hash that identifies duplicate data; auto is the faster one on the server (default: the setting volume.hash)." placeholder:"auto|blake3|sha256"`
	Policy      string   `help:"Policy, such as 'copies=hot:2 compression=zstd-3'."`
	QuotaBytes  sizeFlag `help:"Maximum bytes the volume may hold (0: no limit)." placeholder:"SIZE"`
	QuotaInodes int64    `help:"Maximum inodes the volume may hold (0: no limit)." placeholder:"N"`
	Group       *uint32  `group:"In a cluster:" help:"Metadata group for the volume, 0 for the first one (default: the least loaded one)." placeholder:"N"`

	Normalization string `help:"nfc: WebDAV and NFS find a name however its accents are encoded, as Macs need (default: none)." placeholder:"none|nfc"`
}

func (c *volumeCreateCmd) Run(g *globals) error {
	return report(g, apiv1.CreateVolume, api.VolumeCreate{
		Name: c.Name, Cipher: *cmp.Or(c.Cipher, new("")), Policy: c.Policy, QuotaBytes: int64(c.QuotaBytes), QuotaInodes: c.QuotaInodes, Group: c.Group,
		Hash: c.Hash, Normalization: c.Normalization,
	}, func(w io.Writer, v api.Volume) {
		fmt.Fprintf(w, "made volume %s\n", v.Name)
		printWarning(v.Warning)
		warnHidden(w, &v)
	})
}

// warnHidden warns if an S3 bucket of the same name hides the volume from S3 clients.
func warnHidden(w io.Writer, v *api.Volume) {
	if v.ShadowedInS3 {
		fmt.Fprintf(w, "warning: the bucket %s exists already, as a directory of the default volume, "+
			"and S3 serves it in place of this volume: rename the directory with 'strake mv', or the volume with %s\n",
			v.Name, shell.Inline("strake volume set %s --rename NEW", v.Name))
	}
}

type volumeListCmd struct{ inGroup }

func (c *volumeListCmd) Run(g *globals) error {
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListVolumes, api.VolumesReq{})
	if err != nil {
		return err
	}
	if !g.JSON {
		useRootPolicies(g, l.Volumes)
	}
	return g.out.value(l, func(w io.Writer) {
		printVolumes(w, l.Volumes)
		printMoves(w, l.Volumes)
	})
}

// useRootPolicies replaces each volume's policy, for display, by the effective policy of its root directory, which
// may override it. It omits keys that have their default value, except copies.
func useRootPolicies(g *globals, vs []api.Volume) {
	usual := strings.Fields(policy.Default().String())
	for i := range vs {
		v := &vs[i]
		if v.Error != "" {
			continue // the request to its group would fail, too
		}
		if p, err := client.Invoke(g.ctx, g.client(), apiv1.ShowPolicy, api.PathReq{Volume: v.Name, Path: "/"}); err == nil {
			v.Policy = p.Effective // after an error, the volume's own policy is shown
		}
		v.Policy = strings.Join(slices.DeleteFunc(strings.Fields(v.Policy), func(key string) bool {
			return slices.Contains(usual, key) && !strings.HasPrefix(key, "copies=")
		}), " ")
	}
}

func printVolumes(w io.Writer, vs []api.Volume) {
	var t [][]any
	head := []any{"VOLUME", "USED", "INODES", "QUOTA", "CIPHER", "POLICY AT /"}
	grouped := slices.ContainsFunc(vs, func(v api.Volume) bool { return v.Group != 0 })
	if grouped {
		head = slices.Insert(head, 1, any("GROUP"))
	}
	for _, v := range vs {
		quota := "-"
		if v.QuotaBytes > 0 {
			quota = size(v.QuotaBytes)
		}
		if v.Deleting {
			t = append(t, []any{v.Name, "is being deleted"})
			continue
		}
		line := []any{v.Name, size(v.Bytes), v.Inodes, quota, v.Cipher, v.Policy}
		if v.Error != "" {
			line = []any{v.Name, "?", "?", "?", "", v.Error}
		}
		if grouped {
			line = slices.Insert(line, 1, any(v.Group))
		}
		t = append(t, line)
	}
	rows(w, head, t)
}

type volumeShowCmd struct {
	Name string `arg:"" help:"Name of the volume."`
}

func (c *volumeShowCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowVolume, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	root, err := client.Invoke(g.ctx, g.client(), apiv1.ShowPolicy, api.PathReq{Volume: c.Name, Path: "/"})
	return g.out.value(v, func(w io.Writer) {
		fmt.Fprintf(w, "name        %s\nid          %d\ncreated     %s\ncipher      %s (key version %d)\nused        %s in %s\npolicy      %s\n",
			v.Name, v.ID, when(v.Created), v.Cipher, v.KeyVersion, size(v.Bytes), number(v.Inodes, "inode"), v.Policy)
		if v.Hash != "" {
			fmt.Fprintf(w, "hash        %s\nchunker     %s\n", v.Hash, v.Chunker)
		}
		if v.Normalization == "nfc" {
			fmt.Fprintln(w, "names       nfc over WebDAV and NFS")
		}
		if v.Group != 0 {
			fmt.Fprintf(w, "group %d, where it is called %s\n", v.Group, v.NameInGroup)
		}
		printMoves(w, []api.Volume{v})
		if v.Error != "" {
			fmt.Fprintf(w, "error       %s\n", v.Error)
		}
		if err == nil && root.Explicit != "" {
			fmt.Fprintf(w, "but at /    %s\n", root.Explicit)
		}
		if v.QuotaBytes > 0 {
			fmt.Fprintf(w, "quota       %s\n", size(v.QuotaBytes))
		}
		if v.QuotaInodes > 0 {
			fmt.Fprintf(w, "            %s\n", number(v.QuotaInodes, "inode"))
		}
	})
}

type volumeSetCmd struct {
	Name        string    `arg:"" help:"Name of the volume."`
	Rename      *string   `help:"New name."`
	Policy      *string   `help:"Keys of the policy to change; others stay as they are. key=inherit brings one back to the default."`
	QuotaBytes  *sizeFlag `help:"New limit of bytes (0: none)." placeholder:"SIZE"`
	QuotaInodes *int64    `help:"New limit of inodes (0: none)." placeholder:"N"`

	Normalization *string `help:"nfc: WebDAV and NFS find a name however its accents are encoded, as Macs need. none: names are bytes." placeholder:"none|nfc"`
	yesFlag
}

func (c *volumeSetCmd) Run(g *globals) error {
	if c.Rename == nil && c.Policy == nil && c.QuotaBytes == nil && c.QuotaInodes == nil && c.Normalization == nil {
		return fsapi.Errorf(fsapi.Invalid, "nothing to change: give --rename, --policy, --quota-bytes, --quota-inodes or --normalization")
	}
	v, err := postConfirmed(g, c.yesFlag, apiv1.SetVolume, api.VolumeSet{
		Name: c.Name, Rename: c.Rename, Policy: c.Policy, QuotaBytes: (*int64)(c.QuotaBytes), QuotaInodes: c.QuotaInodes, Normalization: c.Normalization,
	})
	if err != nil {
		return err
	}
	root, err := client.Invoke(g.ctx, g.client(), apiv1.ShowPolicy, api.PathReq{Volume: v.Name, Path: "/"})
	return g.out.value(v, func(w io.Writer) {
		fmt.Fprintf(w, "changed volume %s\n", v.Name)
		warnHidden(w, &v)
		if c.Policy != nil && err == nil && root.Explicit != "" {
			fmt.Fprintf(w, "its top directory has a policy of its own, which wins: %s; %s removes it\n",
				root.Explicit, shell.Inline("strake policy unset / --volume %s", v.Name))
		}
	})
}

type volumeRemoveCmd struct {
	Name    string `arg:"" help:"Name of the volume."`
	Confirm string `help:"The volume's name again, to confirm. Deletion cannot be undone." placeholder:"NAME"`
}

func (c *volumeRemoveCmd) Run(g *globals) error {
	if c.Confirm == "" && c.Name != "" {
		v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowVolume, api.Named{Name: c.Name})
		if err != nil {
			return err
		}
		return fsapi.Errorf(fsapi.Invalid,
			"this permanently deletes volume %s with its %s, bypassing the trash: repeat the name with --confirm to proceed",
			v.Name, size(v.Bytes))
	}
	return change(g, apiv1.DeleteVolume, api.VolumeDelete{Name: c.Name, Confirm: c.Confirm}, c.Name, "volume %s is being deleted")
}
